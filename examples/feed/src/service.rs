//! HTTP handlers.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use scatterhoard_client::Cache;
use scatterhoard_client::cache::{AfterStore, SourcedCache};
use scatterhoard_client::ids::IdGenerator;
use scatterhoard_writes::{Counter, Row, SqlSource, Statement, Worker, Writes};
use serde::Deserialize;
use serde_json::json;
use sqlx::AnyPool;

use crate::database::{self, Comment, INSERT_COMMENT, Id, Post, Summary};
use crate::failure::Failure;

/// The state of this process.
pub(crate) struct Feed {
    pub(crate) pool: AnyPool,
    pub(crate) posts: SourcedCache<Id, Post, SqlSource<Id>>,
    /// The list of the latest posts, under one key.
    pub(crate) latest: Cache<String, Vec<Summary>>,
    pub(crate) ids: IdGenerator,
    pub(crate) writes: Writes,
    pub(crate) worker: Worker,
}

const LATEST: &str = "all";

pub(crate) fn routes(feed: Arc<Feed>) -> Router {
    Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/posts", get(read_latest).post(publish))
        .route("/posts/{id}", get(read))
        .route("/posts/{id}/likes", post(like))
        .route("/posts/{id}/comments", get(read_comments).post(comment))
        .route("/posts/{id}/readers", post(mark_read))
        .route("/stats", get(stats))
        .with_state(feed)
}

async fn read_latest(State(feed): State<Arc<Feed>>) -> Result<Response, Failure> {
    let pool = feed.pool.clone();
    let load = async move || database::latest(&pool).await.map(Some);
    let latest = feed.latest.get_or_load(LATEST, load).await?;
    Ok(Json(latest).into_response())
}

/// A new post must be visible at once, so it is written directly: first to the database, then the caches are updated.
async fn publish(
    State(feed): State<Arc<Feed>>,
    Json(post): Json<Post>,
) -> Result<Response, Failure> {
    let id = feed.ids.next().await?;
    feed.posts.store(&id.signed(), post, AfterStore::Remove).await?;
    // If this fails, the list is up to date after a second.
    let _removed = feed.latest.remove(LATEST).await;
    Ok((StatusCode::CREATED, Json(json!({ "id": id.to_string() }))).into_response())
}

/// Includes the likes that are not in the database yet.
async fn read(State(feed): State<Arc<Feed>>, Path(id): Path<Id>) -> Result<Response, Failure> {
    let post = feed.posts.load(&id).await?.ok_or(Failure::NotFound)?;
    Ok(Json(post).into_response())
}

/// All likes of a post within a second become one addition.
async fn like(State(feed): State<Arc<Feed>>, Path(id): Path<Id>) -> Result<StatusCode, Failure> {
    feed.writes.add(Counter::new("posts", "likes").row("id", id), 1).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn read_comments(
    State(feed): State<Arc<Feed>>,
    Path(post): Path<Id>,
) -> Result<Json<Vec<Comment>>, Failure> {
    Ok(Json(database::comments(&feed.pool, post).await?))
}

/// All comments within a second are written in a few transactions.
async fn comment(
    State(feed): State<Arc<Feed>>,
    Path(post): Path<Id>,
    Json(comment): Json<Comment>,
) -> Result<StatusCode, Failure> {
    // The database would also reject a comment without a post, but only later.
    feed.posts.load(&post).await?.ok_or(Failure::NotFound)?;
    let id = feed.ids.next().await?.signed();
    let insert = Statement::new(INSERT_COMMENT).bind(id).bind(post);
    feed.writes.execute(insert.bind(comment.author).bind(comment.body)).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct Receipt {
    reader: String,
}

/// Of all receipts of a reader within a second, only the last one is written.
async fn mark_read(
    State(feed): State<Arc<Feed>>,
    Path(post): Path<Id>,
    Json(receipt): Json<Receipt>,
) -> Result<StatusCode, Failure> {
    let row = Row::new("receipts", [("reader", receipt.reader)])?;
    feed.writes.put(row, [("last_read", post)]).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Numbers of the worker in this process.
async fn stats(State(feed): State<Arc<Feed>>) -> Response {
    let report = feed.worker.report();
    Json(json!({ "operations": report.operations, "statements": report.statements }))
        .into_response()
}
