//! Follows the leader's endpoints, so that a standby's router serves the same routes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt;
use mezzo_access::SchedulerLeader;
use mezzo_scheduler_shell::{Replica, get_from_leader};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use tokio::time::{interval, timeout};
use tokio_util::io::StreamReader;

use crate::endpoints::{self, Endpoints, Update};
use crate::leader::KEEP_ALIVE;
use crate::routes::Routes;

/// Time without data after which the connection to the leader counts as lost. The router stops trusting
/// its routes much earlier, and the election reports a new leader without this timeout.
const SILENCE_MAX: Duration = KEEP_ALIVE.saturating_mul(3);

/// Interval at which a standby confirms its routes itself. A leader of an earlier release sends no confirmations, so its
/// open stream must suffice.
const OWN_CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);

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
    let mut leader_confirms = false;
    let mut own_confirmations = interval(OWN_CONFIRMATION_INTERVAL);
    loop {
        let mut reading = pin!(read_line(&mut stream));
        let line = loop {
            tokio::select! {
                line = &mut reading => break line?,
                _ = own_confirmations.tick(), if !leader_confirms && snapshot.is_none() => routes.confirm(),
            }
        };
        match line.trim_end() {
            endpoints::GREETING => leader_confirms = true,
            endpoints::CONFIRMATION => routes.confirm(),
            _ => {}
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

async fn read_line(stream: impl AsyncBufRead + Unpin) -> io::Result<String> {
    let mut line = String::new();
    timeout(SILENCE_MAX, stream.take(LINE_BYTES_MAX).read_line(&mut line)).await??;
    if line.ends_with('\n') { Ok(line) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
