//! Gives the offers of each role to the parts in turn: volumes, operations, and then apps.

use std::collections::BTreeMap;

use mezzo_proto::v1;

use super::Scheduler;
use crate::offer::{self, Offer};
use crate::seeds::Seeds;
use crate::workload::{CommitAnswer, LaunchOrder};
use crate::{Goal, InstanceId};

impl Scheduler {
    pub(super) fn use_offers(&mut self, messages: Vec<v1::Offer>) {
        for message in &messages {
            self.agent_seen(&(&message.agent_id).into());
        }
        self.settle();

        let Scheduler { workloads, round, cluster, volumes, .. } = self;
        let mut by_role: BTreeMap<String, Vec<Offer>> = BTreeMap::new();
        for message in messages {
            let mut offer = Offer::receive(message, round, cluster, volumes);
            // The replacements that can start now get their room first.
            let keepers = cluster.agents.places(&offer.agent().id);
            let mut keepers = Vec::from_iter(keepers.filter_map(|id| workloads.instance(id)));
            keepers.sort_by_key(|instance| !instance.is_idle());
            for instance in keepers {
                if let Some(workload) = workloads.get(&instance.id.app) {
                    workload.keep_place(&instance.id, &mut offer);
                }
            }
            by_role.entry(offer.role().to_owned()).or_default().push(offer);
        }

        // The rooms follow their volumes if an agent has a new id.
        self.review_volumes();
        for (role, mut offers) in by_role {
            self.provide_storage(&role, &mut offers);
            self.launch_apps(&role, &mut offers);

            let Scheduler { gang_reservation, workloads, round, cluster, .. } = self;
            gang_reservation.enlarge(&role, &mut offers, workloads, round.now, &cluster.engine);
            offer::answer_all(offers, round, cluster);
        }
    }

    /// Frees, grows and creates reservations and volumes, and starts the steps of operations.
    fn provide_storage(&mut self, role: &str, offers: &mut [Offer]) {
        let Scheduler { sets, workloads, round, cluster, volumes, images, .. } = self;
        self.gang_reservation.free_surplus(role, offers, round, &cluster.engine);
        for offer in &mut *offers {
            sets.tend_agent(offer, workloads, round, cluster, volumes);
        }
        sets.create_volumes(role, offers, round, cluster, volumes, images.view());
        self.shrink_retired(role, offers);

        let (operations, mut parts) = self.operations_mut();
        operations.use_offers(role, offers, &mut parts);
    }

    /// Frees the resources beside superseded volumes. A later offer shows that nothing is left.
    fn shrink_retired(&mut self, role: &str, offers: &mut [Offer]) {
        let Scheduler { workloads, round, cluster, volumes, .. } = self;
        for id in cluster.retired.of_role(role) {
            // The volumes are kept only when their task has ended.
            if workloads.instance(&id).is_some_and(|old| old.goal == Goal::Replaced) {
                continue;
            }

            // A user may have deleted the volumes, or adopted a task that has them.
            let mut is_done = volumes.left_by(&id).is_none();

            if !is_done
                && let Some(offer) = offers.iter_mut().find(|own| own.owners().contains(&id))
            {
                let reservation = cluster.reservation(&id);
                let unused = reservation.unused(offer.pool());
                is_done = unused == unused.persistent_volumes();
                offer.change_reservation(|pool| reservation.free(pool));
            }

            if is_done {
                cluster.retired.remove(&id, &mut round.store, &mut cluster.engine);
            }
        }
    }

    fn launch_apps(&mut self, role: &str, offers: &mut [Offer]) {
        let Scheduler { catalog, workloads, gang_reservation, round, cluster, volumes, .. } = self;
        let images = self.images.view();
        self.queue.for_each_due(role, |need, statistics| {
            let app = &need.app;
            if !gang_reservation.hide_from(app, statistics, offers, round.now, &cluster.quotas) {
                return;
            }

            let group = app.id.top_level_group().and_then(|id| catalog.group(&id));
            let enforce_role = group.is_some_and(|group| group.settings.enforce_role);
            let seeds = Seeds::new(app, catalog, volumes);
            let order = LaunchOrder { need, enforce_role, seeds, images };
            workloads.change(&app.id, |workload| {
                workload.launch(order, offers, statistics, round, cluster, volumes);
            });
            gang_reservation.reveal(round.now, offers);
        });
    }

    /// Passes the answer to a COMMIT to its gang. A commit has the id of its first instance.
    pub(super) fn commit_answered(&mut self, commit: &str, answer: CommitAnswer) {
        let Some(id) = InstanceId::parse(commit) else { return };
        let Scheduler { round, cluster, volumes, .. } = self;
        self.workloads.change(&id.app, |workload| {
            workload.commit_answered(&id, answer, round, cluster, volumes)
        });
    }
}
