//! HTTP handlers. Each outcome of the cache has its own status code.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use scatterhoard_client::cache::{AfterStore, LoadError, SourceError, SourcedCache};
use scatterhoard_client::stats::ReadCounts;
use serde_json::{Value, json};

use crate::database::{Article, ArticleId, Database};

/// The database with its cache.
type Articles = SourcedCache<ArticleId, Article, Database>;

pub(crate) fn routes(articles: Articles) -> Router {
    Router::new()
        .route("/articles/{id}", get(read).put(write).delete(remove))
        .route("/stats", get(stats))
        .with_state(articles)
}

/// Reads from this process, the cluster, or the database, in this order. If many callers in all processes
/// request a missing article, one of them loads it.
async fn read(State(articles): State<Articles>, Path(id): Path<ArticleId>) -> Response {
    match articles.load(&id).await {
        Ok(Some(article)) => Json(&*article).into_response(),
        // A missing article is cached too: the next request does not reach the database.
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        // The cluster is unavailable, and the limit of parallel loads is reached: more would overload the
        // database.
        Err(error @ LoadError::Rejected(_)) => {
            error_response(StatusCode::SERVICE_UNAVAILABLE, &error)
        }
        Err(error) => error_response(StatusCode::BAD_GATEWAY, &error),
    }
}

/// Writes the database first, then removes the article from the caches. Acknowledged when no load can return
/// the old article any more.
async fn write(
    State(articles): State<Articles>,
    Path(id): Path<ArticleId>,
    Json(article): Json<Article>,
) -> Response {
    written(articles.store(&id, article, AfterStore::Remove).await)
}

async fn remove(State(articles): State<Articles>, Path(id): Path<ArticleId>) -> Response {
    written(articles.remove(&id).await)
}

fn written(outcome: Result<(), SourceError<sqlx::Error>>) -> Response {
    match outcome {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        // The database is written. The caches of other processes are invalidated as soon as the cluster
        // answers.
        Err(error @ SourceError::StillCached(_)) => error_response(StatusCode::ACCEPTED, &error),
        Err(error) => error_response(StatusCode::BAD_GATEWAY, &error),
    }
}

async fn stats(State(articles): State<Articles>) -> Json<Value> {
    let counts = articles.cache().stats().counts();
    let reads = |reads: ReadCounts| json!({ "hits": reads.hits, "misses": reads.misses });
    Json(json!({
        "total": reads(counts.total()),
        "near": reads(counts.near),
        "cluster": reads(counts.cluster),
        "loads": counts.loads,
        "load_failures": counts.load_failures,
        "degraded_loads": counts.degraded_loads,
    }))
}

fn error_response(status: StatusCode, error: &dyn std::error::Error) -> Response {
    (status, format!("{error}\n")).into_response()
}
