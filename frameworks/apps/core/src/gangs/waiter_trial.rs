//! Finds out whether the reservation for gangs keeps a waiting task from starting.

use mezzo_toolkit::{AgentProfile, WaitingTask};
use mezzo_types::{AgentId, Quantities, Resources, UNRESERVED_ROLE};

use crate::Listing;
use crate::cluster::Cluster;
use crate::quota::{Quotas, Shortage};
use crate::trial::without_gangs::{WithoutGangs, without_gangs};
use crate::trial::{CHECKS_MAX, is_available};

/// The part that the reservation has in the wait of a task.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WaitVerdict {
    /// The task could not start even without the reservation.
    Unaffected,
    /// The task could start only without the reservation.
    Blocked,
    /// The listing shows no reason for the wait, or the trial has run out of checks.
    Unexplained,
}

pub(crate) struct WaiterTrial<'a> {
    listing: &'a Listing,
    cluster: &'a Cluster,
    /// The quotas as they would be without the reservation.
    quotas_without_gangs: Quotas,
    checks_left: usize,
}

impl<'a> WaiterTrial<'a> {
    pub fn new(listing: &'a Listing, cluster: &'a Cluster) -> WaiterTrial<'a> {
        let quotas_without_gangs = WithoutGangs::of(listing, &cluster.engine).quotas;
        WaiterTrial { listing, cluster, quotas_without_gangs, checks_left: CHECKS_MAX }
    }

    /// Tries a task on all agents. A reservation on one agent can block a task on another agent,
    /// because it counts against quotas.
    pub fn judge(&mut self, task: &WaitingTask) -> WaitVerdict {
        let Listing { agents, quotas, .. } = self.listing;
        let agents = match &task.agent {
            Some(id) => self.listing.agent(&AgentId::from(id.as_str())).map(std::slice::from_ref),
            None => Some(agents.as_slice()),
        };
        let suits = task.agent_test();
        let may_evict = task.preempt
            && quotas.guarantees_against(&task.role, UNRESERVED_ROLE, &task.quantities());

        let mut verdict = WaitVerdict::Unaffected;
        for agent in agents.into_iter().flatten() {
            let Some(checks_left) = self.checks_left.checked_sub(1) else {
                return if verdict == WaitVerdict::Blocked {
                    verdict
                } else {
                    WaitVerdict::Unexplained
                };
            };
            self.checks_left = checks_left;

            // The listing does not say which tasks the master could evict.
            let resources = if may_evict { &agent.total } else { &agent.free };
            if is_available(agent, self.cluster)
                && (task.agent.is_some() || !self.cluster.agents.awaits_maintenance(&agent.id))
                && fits(
                    task,
                    &without_gangs(resources, &self.cluster.engine),
                    &self.quotas_without_gangs,
                )
                && suits(&AgentProfile::of(&agent.empty_offer(&task.role)))
            {
                if fits(task, resources, quotas) {
                    return WaitVerdict::Unexplained;
                }
                verdict = WaitVerdict::Blocked;
            }
        }
        verdict
    }
}

fn fits(task: &WaitingTask, resources: &Resources, quotas: &Quotas) -> bool {
    let Some(added) = task.fit(resources) else { return false };
    Shortage::find(quotas, &task.role, &added, &Quantities::new()).is_none()
}
