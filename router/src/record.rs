//! The outcome of one request, for the statistics and the access log.

use std::rc::Rc;
use std::sync::Arc;

use http::StatusCode;
use http::request::Parts;
use tokio::time::Instant;

use crate::access_log::Line;
use crate::balancer::Lease;
use crate::client::Client;
use crate::error::ProxyError;
use crate::forwarded;
use crate::table::Entry;

/// Reports its request when it is dropped, so a cancelled request is reported too.
pub(crate) struct Record {
    client: Rc<Client>,
    started_at: Instant,
    route: Option<Arc<Entry>>,
    status: Option<StatusCode>,
    /// `None` without an access log.
    line: Option<Box<Line>>,
    pub(crate) error: Option<ProxyError>,
    /// Size of the response's body so far.
    pub(crate) bytes: u64,
}

impl Record {
    /// Starts the record of a request, or of a TCP connection.
    pub(crate) fn new(client: &Rc<Client>, request: Option<&Parts>, started_at: Instant) -> Self {
        let line = client.config().access_log.is_some().then(|| match request {
            Some(request) => {
                Box::new(Line::http(forwarded::origin(&request.headers, client), request))
            }
            None => Box::new(Line::tcp(client.address())),
        });

        Record {
            client: Rc::clone(client),
            started_at,
            route: None,
            status: None,
            line,
            error: None,
            bytes: 0,
        }
    }

    pub(crate) fn set_route(&mut self, route: Arc<Entry>) -> &Entry {
        route.counters.start_request(self.started_at);
        self.client.shared().table.active.insert(&route, self.started_at);
        self.route.insert(route)
    }

    pub(crate) fn set_backend(&mut self, lease: &Lease) {
        if let Some(line) = &mut self.line {
            line.backend = Some(lease.backend.address().to_string());
        }
    }

    pub(crate) fn set_status(&mut self, status: StatusCode, now: Instant) {
        self.status = Some(status);
        if let Some(route) = &self.route {
            route.counters.count_response(status, now - self.started_at);
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some(route) = &self.route {
            let statuses = [self.status, self.error.map(ProxyError::status)];
            let has_failed = statuses.iter().flatten().any(StatusCode::is_server_error);
            route.counters.end_request(Instant::now(), has_failed);
        }

        if let Some(mut line) = self.line.take()
            && let Some(log) = &self.client.config().access_log
        {
            line.route = self.route.as_ref().map(|route| route.key.to_string());
            line.status = self.status.map(u16::from);
            line.bytes = self.bytes;
            line.duration_ms = self.started_at.elapsed().as_micros() as f64 / 1000.0;
            line.error = self.error.map(|error| error.to_string());
            log.push(line);
        }
    }
}
