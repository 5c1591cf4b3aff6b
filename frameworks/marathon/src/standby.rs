//! Follows the leader's endpoints, so that a standby's router serves the same routes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::TryStreamExt;
use mezzo_access::SchedulerLeader;
use mezzo_scheduler_shell::{Replica, get_from_leader};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use crate::endpoints::{self, Endpoints, Update};
use crate::leader::KEEP_ALIVE;
use crate::routes::Routes;

/// Time without data after which the connection to the leader counts as lost.
const SILENCE_MAX: Duration = KEEP_ALIVE.saturating_mul(3);

/// Maximum size of the endpoints of one app; enough for 100,000 instances.
const LINE_BYTES_MAX: u64 = 64 << 20;

pub(crate) async fn mirror(
    replica: &Replica,
    leader: &SchedulerLeader,
    synced: &(dyn Fn() + Sync),
    routes: &mut Routes,
) -> io::Result<Infallible> {
    let body = get_from_leader(leader, replica, endpoints::PATH).await?;
    let mut stream = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    let mut snapshot = Some(BTreeSet::new());
    let mut is_recovering = false;
    loop {
        let mut line = String::new();
        timeout(SILENCE_MAX, (&mut stream).take(LINE_BYTES_MAX).read_line(&mut line)).await??;
        if !line.ends_with('\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let Some(data) = line.strip_prefix("data: ") else { continue };
        let update = serde_json::from_str(data)?;
        routes.apply(&update);
        match (update, &mut snapshot) {
            (Update::App(Endpoints { id, .. }) | Update::Undefined { id, .. }, Some(apps)) => {
                apps.insert(id);
            }
            (Update::Recovering, _) => is_recovering = true,
            (Update::Synced, Some(apps)) => {
                routes.retain(|id| apps.contains(id));
                // The recovery may have ended while this copy had no leader.
                if !is_recovering {
                    routes.apply(&Update::Recovered);
                }
                snapshot = None;
                synced();
            }
            _ => {}
        }
    }
}
