//! Tells the core, while this master leads, what the masters are: the format that they replicate in follows from it.

use std::time::Duration;

use mezzo_master_core::OperatorCommand;

use crate::cluster::addresses::Masters;
use crate::leader::handle::Handle;

/// After an order that was refused, for which a full disk is the reason.
const AGAIN: Duration = Duration::from_secs(1);

/// Hands on what they say of themselves whenever one says something new; ends with the lead.
pub(crate) async fn pass_on(masters: Masters, handle: Handle) {
    let mut hearing = masters.hearing();
    loop {
        hearing.mark_unchanged();
        match handle.order(OperatorCommand::IntroduceMasters(masters.said())).await {
            Ok(Ok(_)) => {
                if hearing.changed().await.is_err() {
                    return;
                }
            }
            Ok(Err(refusal)) => {
                tracing::warn!(%refusal, "what the masters are is not written down yet; trying again");
                tokio::time::sleep(AGAIN).await;
            }
            Err(_) => return,
        }
    }
}
