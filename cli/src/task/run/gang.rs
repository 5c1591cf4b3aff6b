//! `mezzo run --gang`, which launches with one commit instead of offers.

use mezzo_sdk::v1::framework_info::capability::Type::OptimisticOffers;
use mezzo_sdk::{Calls, Events, Framework, GangEvent, Gangs, SubscriptionEnd, Task};
use mezzo_toolkit::OfferPool;

use crate::output::failure::Failure;
use crate::task::run::RunArguments;
use crate::task::run::batch::Batch;

/// The master's limit on the tasks of a commit.
const INSTANCES_MAX: u32 = 1000;

/// Adds the capability for commits if the run is a gang.
pub(super) fn declare(
    framework: Framework,
    arguments: &RunArguments,
) -> Result<Framework, Failure> {
    match arguments.instances {
        _ if !arguments.gang => Ok(framework),
        ..=INSTANCES_MAX => Ok(framework.capability(OptimisticOffers)),
        count => Err(Failure::new(format!(
            "a gang can have at most {INSTANCES_MAX} instances, not {count}"
        ))
        .hint("lower --instances, or remove --gang")),
    }
}

/// Removes the capability once the gang is placed, because the master allows it to a limited number
/// of frameworks.
pub(super) fn retire(framework: Framework) -> Framework {
    framework.without_capability(OptimisticOffers)
}

/// Submits all tasks of `batch` as one gang.
pub(super) fn submit(calls: &Calls, batch: &Batch) -> Gangs {
    let tasks: Vec<Task> = (0..batch.len()).map(|index| batch.task(index).clone()).collect();
    let (demand, placement) = batch.requirements();
    let problems = batch.problems().clone();

    let mut gangs = Gangs::new(calls.clone(), demand.role.clone());
    gangs.submit_with(move |agents| {
        let mut pools = Vec::from_iter(agents.map(OfferPool::new));
        pools.retain(|pool| problems.check_offer(pool).is_none());
        let target = u32::try_from(tasks.len()).ok()?;
        let placed = Vec::from_iter(
            placement.clone().spread(&mut pools, &demand, target, |_, _| {}).take(tasks.len()),
        );

        let infos = tasks.iter().zip(&placed).map(|(task, (pool, allocation))| {
            task.on(pools[*pool].agent().id.to_proto(), allocation.resources.to_proto())
        });
        (placed.len() == tasks.len()).then(|| infos.collect())
    });
    gangs
}

/// Returns the next event of a run with or without a gang. Cancel-safe.
pub(super) async fn next_event(
    gangs: &mut Option<Gangs>,
    events: &mut Events,
) -> Result<GangEvent, SubscriptionEnd> {
    match gangs {
        Some(gangs) => gangs.next(events).await,
        None => events.next().await.map(GangEvent::Other),
    }
}
