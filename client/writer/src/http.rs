//! The port for metrics and health. It has no authentication, so it shows only numbers, templates, and the names of
//! queues and outboxes.
#![expect(clippy::disallowed_types, reason = "this program does not run in a simulation")]

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use scatterhoard_writes::Worker;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, sleep, timeout};
use tracing::info;

use crate::outbox::Health;

/// Clients must not use up the files that the connections to the database need.
const CONNECTIONS_MAX: usize = 128;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Samples of histograms take memory until the next upkeep.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const BUCKETS_SECONDS: [f64; 9] = [0.001, 0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0];

pub(crate) struct Server {
    listener: TcpListener,
    metrics: PrometheusHandle,
}

impl Server {
    /// Opens the port, and starts to record metrics.
    pub(crate) async fn bind(address: SocketAddr) -> anyhow::Result<Self> {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("cannot listen on --http {address}"))?;
        let metrics = PrometheusBuilder::new().set_buckets(&BUCKETS_SECONDS)?.install_recorder()?;
        info!(address = %listener.local_addr()?, "serving /metrics, /health and /ready");
        Ok(Self { listener, metrics })
    }

    /// `workers`: with the names of their queues.
    pub(crate) async fn serve(
        &self,
        workers: &[(&String, Worker)],
        relay: Option<&Health>,
    ) -> Infallible {
        let mut connections = FuturesUnordered::new();
        let mut upkeep = interval(UPKEEP_INTERVAL);
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => connections.push(self.answer(stream, workers, relay)),
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                },
                Some(()) = connections.next() => {}
                _ = upkeep.tick() => self.metrics.run_upkeep(),
            }
        }
    }

    async fn answer(
        &self,
        stream: TcpStream,
        workers: &[(&String, Worker)],
        relay: Option<&Health>,
    ) {
        let service = service_fn(|request| {
            let (status, text) = match (request.method(), request.uri().path()) {
                (&Method::GET | &Method::HEAD, "/metrics") => {
                    if let Some(relay) = relay {
                        relay.export();
                    }
                    (StatusCode::OK, self.metrics.render())
                }
                (&Method::GET | &Method::HEAD, "/health") => (StatusCode::OK, "ok\n".to_owned()),
                (&Method::GET | &Method::HEAD, "/ready") => readiness(workers, relay),
                _ => (StatusCode::NOT_FOUND, "use GET /metrics, /health or /ready\n".to_owned()),
            };
            let response = Response::builder()
                .status(status)
                .header(CONTENT_TYPE, "text/plain; version=0.0.4");
            std::future::ready(response.body(text))
        });
        let connection =
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
        let _concerns_only_the_client = timeout(CONNECTION_TIMEOUT, connection).await;
    }
}

fn readiness(workers: &[(&String, Worker)], relay: Option<&Health>) -> (StatusCode, String) {
    let problems = workers.iter().filter_map(|(queue, worker)| {
        let count = worker.failing_buckets();
        (count > 0)
            .then(|| format!("queue {queue}: {count} of 64 buckets fail; see `hoard queues`\n"))
    });
    match problems.chain(relay.map(Health::problems)).collect::<String>() {
        problems if problems.is_empty() => (StatusCode::OK, "ok\n".to_owned()),
        problems => (StatusCode::SERVICE_UNAVAILABLE, problems),
    }
}
