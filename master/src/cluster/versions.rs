//! Reports the masters' versions to the leader's core, which derives the registry format from them.

use std::time::Duration;

use mezzo_master_core::OperatorCommand;

use crate::cluster::addresses::Masters;
use crate::leader::handle::Handle;

/// Retry interval after the leader has refused the request, for example because too many calls are
/// waiting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Tells the leader's core which release and registry format version each master has announced.
/// Does so at the start and whenever an announcement changes. Runs until this master loses the
/// leadership.
pub(crate) async fn report_to_core(masters: Masters, handle: Handle) {
    let mut announcements = masters.watch_announcements();
    loop {
        announcements.mark_unchanged();
        match handle
            .execute(OperatorCommand::RecordMasterVersions(masters.announced_records()))
            .await
        {
            Ok(Ok(_)) => {
                if announcements.changed().await.is_err() {
                    return;
                }
            }
            Ok(Err(refusal)) => {
                tracing::warn!(
                    %refusal,
                    "could not record the masters' versions in the registry; retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(_) => return,
        }
    }
}
