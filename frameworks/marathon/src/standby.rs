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

use crate::endpoints::{self, Update};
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
                    synced();
                }
            }
        }
    }
}
