//! The ACCEPT call, which turns offers into tasks, reservations and volumes, and the COMMIT call,
//! which needs no offers.
//!
//! | module | contents |
//! |---|---|
//! | here | the overall flow of both calls |
//! | `offers` | validation of the offers, and errors for invalid offers |
//! | `work` | the limit on operations and tasks for agents with many reservations |
//! | `transaction` | applying operations in order, then committing and sending the results |
//! | `launch` | LAUNCH and LAUNCH_GROUP |
//! | `operation` | RESERVE, CREATE and the other operations on resources |

mod launch;
mod offers;
mod operation;
mod transaction;
mod work;

use std::collections::BTreeSet;

use bytes::Bytes;
use mezzo_master_allocator::OfferAnswer;
use mezzo_proto::storage::v1::PlaceTasks;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::scheduler::{Event, call, event};
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{FrameworkId, Now, OfferId, Position, Resources};

use self::transaction::AcceptTransaction;
pub(super) use self::work::is_within_launch_work;
use super::availability::UnusedResources;
use super::commit::{self, AgentPlan};
use crate::master::Master;
use crate::offers::{Offer, refuse_duration};
use crate::refusal::Refusal;

impl Master {
    /// Handles ACCEPT: validates the offers, then each operation against the remaining resources.
    /// Records the tasks in the registry and then sends them to the agent.
    ///
    /// `task_infos` holds each task of the call as the framework encoded it, in order, for
    /// forwarding to the agent. If it does not have exactly one entry per task, it is ignored and
    /// the master encodes the tasks itself.
    pub(crate) fn accept(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        accept: call::Accept,
        task_infos: &[Bytes],
    ) {
        if accept.operations.is_empty() {
            self.decline(now, framework, &accept.offer_ids, accept.filters.as_ref());
            return;
        }

        let refuse = refuse_duration(accept.filters.as_ref());
        let checked = self.check_offers(framework, &accept.offer_ids);
        let ids: BTreeSet<_> = accept
            .offer_ids
            .iter()
            .map(OfferId::from)
            .filter(|id| self.offers.get(id).is_some_and(|o| o.framework == *framework))
            .collect();
        let mut offers: Vec<Offer> = Vec::new();
        for id in ids {
            if let Some(offer) = self.take_offer(now, &id) {
                offers.push(offer);
            }
        }

        if let Err(refusal) = checked {
            for offer in &offers {
                self.allocator.recover(now, framework, &offer.agent, &offer.resources, None);
            }
            let reason = Reason::InvalidOffers;
            self.refuse_operations(now, framework, &accept.operations, reason, &refusal.message);
            return;
        }

        if let Err(refusal) = self.check_disk_space() {
            // The master's disk is full, so all operations fail. Apply the decline filter, to avoid
            // a busy loop of offers and failed launches.
            for offer in &offers {
                let resources = &offer.resources;
                self.allocator.recover(now, framework, &offer.agent, resources, Some(refuse));
            }
            let reason = Reason::ContainerLaunchFailed;
            self.refuse_operations(now, framework, &accept.operations, reason, &refusal.message);
            return;
        }

        let Some(first) = offers.first() else { return };
        self.statistics.offers_accepted += offers.len() as u64;
        if let Some(counts) = self.statistics.framework(framework) {
            counts.offers_accepted.add(offers.len() as u64);
        }

        let mut remaining = Resources::default();
        for offer in &offers {
            remaining += &offer.resources;
        }
        let agent = first.agent.clone();
        let role = first.role.clone();
        let offered = remaining.clone();
        let mut transaction = AcceptTransaction::new(framework.clone(), agent, role, remaining);
        self.apply_operations(now, &mut transaction, accept.operations, task_infos);
        let rest = self.commit_transaction(transaction);

        let answer = OfferAnswer {
            agent: &rest.agent,
            offered: &offered,
            declined: &rest.declined,
            refuse_for: refuse,
        };
        self.allocator.offer_answered(now, framework, &answer);

        // The decline filter does not apply to resources that the operations created, such as a new
        // reservation, because they were never offered.
        if !rest.created.is_empty() {
            self.allocator.recover(now, framework, &rest.agent, &rest.created, None);
        }
        if !rest.declined.is_empty() {
            self.allocator.recover(now, framework, &rest.agent, &rest.declined, Some(refuse));
        }
    }

    /// Handles COMMIT, and sends COMMIT_RESULT unless the call is refused. `task_infos` is as for
    /// [`Self::accept`].
    pub(crate) fn commit(
        &mut self,
        now: Now,
        id: &FrameworkId,
        call: call::Commit,
        task_infos: &[Bytes],
    ) -> Result<(), Refusal> {
        let Some(framework) = self.frameworks.get(id) else { return Ok(()) };
        let role = commit::check_shape(framework, &call)?;
        let checker = self.launch_checker(framework, &role);
        let plans = commit::plan(&checker, &self.unused_resources(), call.agents, task_infos)?;

        let demands = Vec::from_iter(plans.iter().map(|plan| (&plan.agent, &plan.demand)));
        let conflicts = self.allocate_directly(now, id, &role, &demands).err().unwrap_or_default();
        let Some(framework) = self.frameworks.get(id) else { return Ok(()) };
        let conflicts = commit::describe_conflicts(conflicts, framework, &self.unused_resources());
        self.availability.record_commit(id, plans.iter().map(|plan| &plan.agent), &conflicts);

        let after = if conflicts.is_empty() {
            self.statistics.commits_placed += 1;
            self.place_commit(id, &role, plans)
        } else {
            self.statistics.commits_conflicted += 1;
            Position(0)
        };

        if let Some(stream) = self.frameworks.stream_of(id) {
            let event = Event {
                r#type: Some(event::Type::CommitResult as i32),
                commit_result: Some(event::CommitResult { id: call.id, conflicts }),
                ..Event::default()
            };
            self.send_event(stream, event, after);
        }
        Ok(())
    }

    fn unused_resources(&self) -> UnusedResources<'_> {
        UnusedResources { agents: &self.agents, offers: &self.offers, allocator: &*self.allocator }
    }

    /// Records the launches of a commit, whose resources are allocated, in one command.
    fn place_commit(
        &mut self,
        framework: &FrameworkId,
        role: &str,
        plans: Vec<AgentPlan>,
    ) -> Position {
        let mut placements = Vec::new();
        let mut messages = Vec::new();
        for AgentPlan { agent, launches, demand } in plans {
            let mut transaction =
                AcceptTransaction::new(framework.clone(), agent, role.to_owned(), demand);
            for launch in launches {
                self.record_launch(&mut transaction, launch);
            }

            if is_on(Bug::MasterSplitsCommits) {
                self.commit_transaction(transaction);
                continue;
            }
            placements.extend(transaction.placements);
            messages.push((transaction.agent, transaction.messages));
        }

        let position = self.output.persist(CommandKind::PlaceTasks(PlaceTasks { placements }));
        for (agent, messages) in messages {
            self.send_to_agent(&agent, messages, position);
        }
        position
    }
}
