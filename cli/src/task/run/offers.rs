//! Answers the offers of the master for a [`Batch`].

use std::time::Duration;

use mezzo_sdk::v1::Offer;
use mezzo_sdk::{CallError, Calls};
use mezzo_toolkit::OfferPool;

use crate::output::failure::Failure;
use crate::task::run::batch::Batch;
use crate::task::run::demand::StatedDemand;

/// Time for which the master should not offer declined resources again. Used once no task is
/// waiting. A REVIVE call clears this decline filter.
pub(super) const REFUSE_DURATION: Duration = Duration::from_secs(3600);

/// Launches the waiting tasks that fit, and declines the other offers.
pub(super) async fn answer(
    calls: &Calls,
    batch: &mut Batch,
    stated_demand: &mut StatedDemand,
    offers: &[Offer],
) -> Result<(), Failure> {
    let mut pools = Vec::from_iter(offers.iter().map(OfferPool::new));
    let excluded = pools.extract_if(.., |pool| !batch.admit(pool));
    let mut unused = Vec::from_iter(excluded.map(|pool| pool.id().to_proto()));
    let launched = batch.place(&mut pools);

    // Update the demand first, because the master makes room again as soon as its offer is used.
    stated_demand.update(calls, batch).await;
    for (pool, tasks) in pools.into_iter().zip(launched) {
        let id = pool.id().to_proto();
        if tasks.is_empty() {
            unused.push(id);
            continue;
        }

        match calls.accept(vec![id], pool.into_operations(), Some(Duration::ZERO)).await {
            Ok(()) => {}
            Err(CallError::Disconnected { .. }) => batch.mark_launch_unanswered(&tasks),
            Err(error) => return Err(Failure::new(error.to_string())),
        }
    }

    if !unused.is_empty() {
        let refuse_duration = (!batch.is_waiting()).then_some(REFUSE_DURATION);
        // Ignore the error: if the connection is lost, the master rescinds the offers anyway.
        let _ = calls.decline(unused, refuse_duration).await;
    }
    Ok(())
}
