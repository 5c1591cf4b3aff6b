//! Spares. A spare runs in the slot of an instance whose agent is suspect, which is its *original*.
//!
//! Suspicion may be wrong, so it never stops the original. The spare takes the slot if the original
//! ends or is given up, and stops once the original has been ready again for [`PROBATION`].
//!
//! A spare obeys constraints and quotas, and preempts no task. Its original still counts against
//! the quota. If the machine still accepts connections, its agent may only be restarting, so all
//! spares wait for 10 s.

use std::time::Duration;

use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use mezzo_toolkit::{Condition, Suspicion};
use mezzo_types::Now;

use super::Workload;
use super::instances::Instances;
use super::slots::SlotKey;
use super::target::{Mark, active};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::round::Round;
use crate::timers::Timer;
use crate::words::counted;
use crate::{Goal, Instance, InstanceId};

/// Time for which an original must be ready before its spare stops. An agent that comes and goes
/// then causes one spare, and not one spare each time.
const PROBATION: Duration = Duration::from_secs(30);
/// Silence after which an app that [delays spares](mezzo_apps_model::App::delays_spares) gets a
/// spare.
const SPARE_DELAY: Duration = Duration::from_secs(10);

/// Returns the rest of [`SPARE_DELAY`]. The master's clock dates the silence, so a difference
/// between the clocks can change the result, but never beyond the whole delay.
pub(super) fn remaining_delay(suspicion: Suspicion, now: Now) -> Duration {
    let silent_ns = now.unix_ns.saturating_sub(suspicion.silent_since_unix_ns);
    let silence = Duration::from_nanos(u64::try_from(silent_ns).unwrap_or(0));
    SPARE_DELAY.saturating_sub(silence)
}

/// Returns the instances that `spare` stands in for. An instance that must go anyway has a
/// replacement instead.
fn originals<'a>(spare: &Instance, slot: &'a [Instance]) -> impl Iterator<Item = &'a Instance> {
    active(slot).filter(|other| {
        let stays = !other.evacuating && !other.is_foreign;
        !other.is_spare && stays && other.app.config_version() == spare.app.config_version()
    })
}

/// Returns whether `instance` is a spare whose original is ready again.
pub(super) fn is_redundant(instance: &Instance, slot: &[Instance]) -> bool {
    instance.is_spare
        && originals(instance, slot).any(|original| original.is_ready() && original.confirmed)
}

impl Instances {
    /// Lets a spare without an original take the slot, and times the probation of an original that
    /// has returned.
    pub fn review_spares(
        &mut self,
        key: SlotKey,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let slot = self.slot(key);
        let spares = || active(slot).filter(|instance| instance.is_spare);
        for spare in spares() {
            let timer = Timer::Probation(spare.id.clone());
            if is_redundant(spare, slot) {
                round.ensure_timer(timer, PROBATION);
            } else {
                round.set_timer(timer, None);
            }
        }

        let orphans = spares().filter(|spare| originals(spare, slot).next().is_none());
        if let Some(id) = orphans.max_by_key(|spare| spare.phase()).map(|spare| spare.id.clone()) {
            self.edit(&id, round, cluster, volumes, |instance| instance.is_spare = false);
        }
    }
}

impl Workload {
    /// Records a change in the condition of an instance's agent.
    pub fn set_condition(
        &mut self,
        id: &InstanceId,
        condition: &Condition,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        self.instances
            .edit(id, round, cluster, volumes, |instance| instance.set_condition(condition));
        self.restart_deadline(round);
    }

    /// Notes that an instance's agent has been silent for [`SPARE_DELAY`].
    pub fn end_spare_delay(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        self.instances
            .edit(id, round, cluster, volumes, |instance| instance.is_past_spare_delay = true);
    }

    /// Stops a spare whose original has passed its probation.
    pub fn end_probation(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Some(spare) = self.instances.get(id).filter(|instance| instance.is_spare) else {
            return;
        };
        if self.is_frozen(&round.config, &cluster.engine) {
            self.instances.review_spares(spare.slot(), round, cluster, volumes);
        } else {
            self.instances.stop(id, Goal::Running, Stop::Retire, round, cluster, volumes);
        }
    }

    /// Returns the reason why unknown instances neither have a spare nor wait for the launch of a
    /// spare.
    pub(super) fn no_spare_phrase(&self) -> Option<String> {
        let is_alone = |instance: &&Instance| {
            self.instances.slot(instance.slot()).iter().all(|other| other.phase() <= Phase::Suspect)
        };
        let count = self.suspects().filter(is_alone).count() as u32;
        if count == 0 || self.instances.count(Mark::NeedsSpare) > 0 {
            return None;
        }

        if self.app().gang().is_some() {
            return Some("the attempt fails once a silent agent counts as unreachable".to_owned());
        }

        let target = self.instances.target();
        let reason = match target.spares {
            Ok(()) if self.suspects().any(|instance| target.delays_spare_of(instance)) => {
                let delay_s = SPARE_DELAY.as_secs();
                return Some(format!("a spare starts after {delay_s} s of silence"));
            }
            Ok(()) => "too many agents are silent at once".to_owned(),
            Err(reason) if reason.can_be_overridden() => {
                format!(
                    "{reason}; if an instance may run twice, update the app with `--spare true`"
                )
            }
            Err(reason) => reason.to_string(),
        };
        Some(format!(
            "no spare starts for {}, because {reason}",
            counted(count, "unknown instance")
        ))
    }
}
