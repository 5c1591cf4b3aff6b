//! `GET /next-leader?after=TERM`: the long poll with which clients learn that their leader was
//! replaced. Every master serves it. It needs no permission, because `/redirect` names the leader
//! to any caller.
//!
//! A term has the form `CLUSTER_ID.NUMBER`. The id keeps an outdated address, which now belongs to
//! another cluster, from drawing clients away from their leader.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode};
use mezzo_access::{Caller, is_grpc};
use mezzo_discovery::{LEADER_METADATA, TERM_HEADER};
use mezzo_http_server::query_value;
use mezzo_master_relay::Slots;
use tokio::time::timeout;
use tower::util::MapResponseLayer;

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;

/// Maximum duration of a poll. Proxies commonly close a connection that is silent for a minute.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of waiting polls. Refused clients try again, and a poll after the election does
/// not wait.
const POLLS_MAX: usize = 8192;
/// Maximum number of waiting polls of one principal, which all agents may share.
const POLLS_PER_CALLER_MAX: usize = 4096;

/// Makes a leader's `api` name its term in the responses to gRPC calls and to subscriptions of
/// schedulers.
pub(crate) fn announce_term(api: Router, cluster_id: &str, term: u64) -> Router {
    let Ok(term) = HeaderValue::try_from(format!("{cluster_id}.{term}")) else { return api };
    api.layer(MapResponseLayer::new(move |mut response: Response| {
        let headers = response.headers_mut();
        if is_grpc(headers) || headers.contains_key("mesos-stream-id") {
            headers.insert(TERM_HEADER, term.clone());
        }
        response
    }))
}

/// Answers the long polls. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NextLeader {
    masters: Masters,
    membership: MembershipRequests,
    slots: Slots,
}

impl NextLeader {
    pub(crate) fn new(masters: Masters, membership: MembershipRequests) -> Self {
        Self { masters, membership, slots: Slots::with_limits(POLLS_MAX, POLLS_PER_CALLER_MAX) }
    }

    pub(crate) async fn answer(self, request: Request) -> Response {
        let after = query_value(request.uri().query(), "after").unwrap_or_default();
        let Some((cluster_id, term)) = parse_term(&after) else {
            let message = format!("invalid 'after': must be the leader's {TERM_HEADER} header\n");
            return (StatusCode::BAD_REQUEST, message).into_response();
        };
        if cluster_id != self.masters.cluster_id() {
            let message = "the term belongs to another cluster; check the masters' addresses\n";
            return (StatusCode::CONFLICT, message).into_response();
        }

        let slot = self.slots.take(Caller::of(request.extensions()).principal());
        let (wait, status) = match &slot {
            Ok(_) => (WAIT_MAX, StatusCode::NO_CONTENT),
            Err(_) => (Duration::ZERO, StatusCode::TOO_MANY_REQUESTS),
        };
        match timeout(wait, self.leader_after(term)).await {
            Ok(Some(leader)) => [(LEADER_METADATA, leader)].into_response(),
            Ok(None) | Err(_) => status.into_response(),
        }
    }

    /// Waits for the leader of a later term. Returns `None` if its address is not known yet, or the
    /// log has stopped.
    async fn leader_after(&self, term: u64) -> Option<String> {
        let mut leadership = self.membership.leadership();
        loop {
            let status = self.membership.status();
            if status.term > term
                && let Some(leader) = status.leader
            {
                return self.masters.address(leader);
            }
            leadership.changed().await.ok()?;
        }
    }
}

fn parse_term(text: &str) -> Option<(&str, u64)> {
    let (cluster_id, term) = text.rsplit_once('.')?;
    Some((cluster_id, term.parse().ok()?))
}
