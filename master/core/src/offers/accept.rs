//! The ACCEPT call, which turns offers into tasks, reservations and volumes.
//!
//! | module | contents |
//! |---|---|
//! | here | the overall flow of an ACCEPT |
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
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{FrameworkId, Now, OfferId, Resources};

use self::transaction::AcceptTransaction;
use crate::master::Master;
use crate::offers::{Offer, refuse_duration};

impl Master {
    /// Handles ACCEPT: validates the offers, then each operation against the remaining resources. Records the tasks in
    /// the registry and then sends them to the agent.
    ///
    /// `task_infos` holds each task of the call as the framework encoded it, in order, for forwarding to the agent. If
    /// it does not have exactly one entry per task, it is ignored and the master encodes the tasks itself.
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
        let offers: Vec<Offer> = accept
            .offer_ids
            .iter()
            .map(OfferId::from)
            .filter(|id| self.offers.get(id).is_some_and(|o| o.framework == *framework))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter_map(|id| self.take_offer(now, &id))
            .collect();
        if let Err(message) = checked {
            for offer in &offers {
                self.allocator.recover(now, framework, &offer.agent, &offer.resources, None);
            }
            let reason = Reason::InvalidOffers;
            self.refuse_operations(now, framework, &accept.operations, reason, &message);
            return;
        }
        if let Some(shortage) = self.shortage.clone() {
            // The master's disk is full, so all operations fail. Apply the decline filter, to avoid a busy loop of
            // offers and failed launches.
            for offer in &offers {
                let resources = &offer.resources;
                self.allocator.recover(now, framework, &offer.agent, resources, Some(refuse));
            }
            let reason = Reason::ContainerLaunchFailed;
            self.refuse_operations(now, framework, &accept.operations, reason, &shortage);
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
        let (agent, role) = (first.agent.clone(), first.role.clone());
        let mut transaction = AcceptTransaction::new(framework.clone(), agent, role, remaining);
        self.apply_operations(now, &mut transaction, accept.operations, task_infos);
        let rest = self.commit_transaction(transaction);
        // The decline filter does not apply to resources that the operations created, such as a new reservation,
        // because they were never offered.
        if !rest.created.is_empty() {
            self.allocator.recover(now, framework, &rest.agent, &rest.created, None);
        }
        if !rest.declined.is_empty() {
            self.allocator.recover(now, framework, &rest.agent, &rest.declined, Some(refuse));
        }
    }
}
