//! The admin port: `/health` and `/metrics/prometheus`.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use mezzo_http_server::{
    Budget, ConnectionLimiter, HeavyWork, Limits, MEMORY_BYTES, PageRules, serve,
};
use mezzo_telemetry::Metrics;
use serde_json::json;
use tokio::net::TcpListener;

use crate::node::Node;

/// Maximum number of connections; only load balancers and monitoring systems use the port.
const CONNECTIONS_MAX: usize = 128;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Keeps scrapes of many routes from delaying health checks.
static SCRAPES: HeavyWork = HeavyWork::new();

pub(crate) struct Admin {
    pub(crate) address: SocketAddr,
    listener: TcpListener,
    pages: PageRules,
    endpoints: axum::Router,
}

impl Admin {
    pub(crate) fn new(
        listener: std::net::TcpListener,
        pages: PageRules,
        node: Arc<Node>,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let endpoints = axum::Router::new()
            .route("/health", get(health).with_state(node))
            .route("/metrics/prometheus", get(scrape).with_state(metrics));
        let listener = TcpListener::from_std(listener)?;
        Ok(Self { address: listener.local_addr()?, listener, pages, endpoints })
    }

    pub(crate) async fn serve(self) -> Infallible {
        let limits = Limits::new(CONNECTIONS_MAX);
        let limiter = ConnectionLimiter::new(CONNECTIONS_MAX, false);
        let budget = Budget::new(MEMORY_BYTES);
        serve(self.listener, self.endpoints, limits, limiter, budget, None, self.pages).await
    }
}

/// Returns the `host:port` at which other machines reach a port of the router `name`.
pub(crate) fn remote_address(bound: SocketAddr, name: &str) -> Option<String> {
    if bound.ip().is_loopback() {
        return None;
    }
    if !bound.ip().is_unspecified() {
        return Some(bound.to_string());
    }
    Some(match name.parse() {
        Ok(ip) => SocketAddr::new(ip, bound.port()).to_string(),
        Err(_) => format!("{name}:{}", bound.port()),
    })
}

/// Stale routes count as healthy, because an outage of the masters must not take all routers out of
/// a load balancer.
async fn health(State(node): State<Arc<Node>>) -> Response {
    let is_serving = node.listeners.lock().is_accepting();
    let status = if is_serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({
        "serving": is_serving,
        "current": node.is_current(),
        "httpPorts": node.info.http_ports,
        "httpsPort": node.info.https_port,
    });
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

async fn scrape(State(metrics): State<Metrics>) -> Response {
    match SCRAPES.run(move || metrics.render_prometheus()).await {
        Ok(text) => ([(CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
