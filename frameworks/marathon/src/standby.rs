//! Follows the leader's endpoints, so that a standby's router serves the same routes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::TryStreamExt;
use http::Request;
use mezzo_access::{SchedulerLeader, Sender};
use mezzo_sdk::state::Namespace;
use mezzo_telemetry::chain;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::io::StreamReader;

use crate::election::Role;
use crate::endpoints::{self, Update};
use crate::leader::KEEP_ALIVE;
use crate::peer;
use crate::routes::Routes;
use crate::server::Node;

/// Bounds of the pause between connection attempts. The leader refuses standbys until it has loaded its state.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Time without data after which the connection to the leader counts as lost.
const SILENCE_MAX: Duration = KEEP_ALIVE.saturating_mul(3);

/// Maximum size of the endpoints of one app; enough for 100,000 instances.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Keeps a connection to the leader at `address`. Requests are forwarded while that connection works.
pub(crate) async fn follow(
    node: &Node,
    namespace: &Namespace,
    address: &str,
    role: &watch::Sender<Role>,
    routes: &mut Routes,
) -> Infallible {
    let (mut leader, mut pause) = (None, PAUSE_MIN);
    loop {
        // Keep the known token while no master answers.
        leader = read_peer(namespace).await.filter(|peer| peer.address == address).or(leader);
        if let Some(leader) = &leader {
            let Err(error) = mirror(node, leader, role, routes).await;
            if role.send_replace(Role::Unknown).is_known() {
                pause = PAUSE_MIN;
            } else if pause == PAUSE_MAX && address != node.address() {
                tracing::warn!(address, error = %chain(&error), "could not follow the leading app scheduler");
            }
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

async fn read_peer(namespace: &Namespace) -> Option<Arc<SchedulerLeader>> {
    let entry = namespace.get(SchedulerLeader::KEY).await.ok()??;
    SchedulerLeader::parse(&entry.value).map(Arc::new)
}

async fn mirror(
    node: &Node,
    leader: &Arc<SchedulerLeader>,
    role: &watch::Sender<Role>,
    routes: &mut Routes,
) -> io::Result<Infallible> {
    let request = Request::get(endpoints::PATH).body(Body::empty()).map_err(io::Error::other)?;
    let response =
        timeout(SILENCE_MAX, peer::forward(leader, &node.identity, Sender::Standby, request))
            .await??;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("the leader responded with {}", response.status())));
    }
    let mut stream =
        StreamReader::new(response.into_body().into_data_stream().map_err(io::Error::other));
    let mut snapshot = Some(BTreeSet::new());
    loop {
        let mut line = String::new();
        timeout(SILENCE_MAX, (&mut stream).take(LINE_BYTES_MAX).read_line(&mut line)).await??;
        if !line.ends_with('\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let Some(data) = line.strip_prefix("data: ") else { continue };
        match serde_json::from_str(data)? {
            Update::App(endpoints) => {
                routes.set(&endpoints.id, &endpoints.routes);
                if let Some(apps) = &mut snapshot {
                    apps.insert(endpoints.id);
                }
            }
            Update::Removed { id } => routes.remove(&id),
            Update::Synced => {
                if let Some(apps) = snapshot.take() {
                    routes.retain(|id| apps.contains(id));
                    role.send_replace(Role::Standby(Arc::clone(leader)));
                }
            }
        }
    }
}
