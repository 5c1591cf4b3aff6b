//! `resizeInPlace`. The rolling update pauses while the outdated tasks are resized. A resized task
//! counts as a task of the new definition, and the update then replaces the other tasks as usual. A
//! refusal therefore needs no handling.
//!
//! Less memory or CPU can break a task. Tasks therefore shrink in steps, and each step must last
//! for `minHealthyTime`.
//!
//! Tasks grow at once, after the promotion of any canaries. The variables `MARATHON_APP_RESOURCE_*`
//! keep their first values, and the scheduler undoes an operator's resize. Jobs, pods and apps with
//! persistent volumes do not support the setting.

use std::time::Duration;

use mezzo_apps_model::App;
use mezzo_apps_volumes::Volumes;
use mezzo_proto::v1;
use mezzo_types::Resources;

use super::instances::Instances;
use super::target::Mark;
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::{AppTimer, Timer};
use crate::{Instance, InstanceId, calls};

/// Time after which the tasks that still have their old size are replaced.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The attempt to resize the tasks of one update. It is not stored, because a new scheduler can
/// simply repeat it.
#[derive(Default)]
pub(super) struct ResizeAttempt {
    /// The instances of the current step that may not have reported their new size yet.
    sent: Vec<InstanceId>,
}

impl ResizeAttempt {
    pub fn of(app: &App) -> Option<ResizeAttempt> {
        (app.mezzo.resize_in_place == Some(true)).then(ResizeAttempt::default)
    }

    pub fn awaits_agents(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Sends the calls of the next step when that is safe. Returns false if the attempt is over.
    pub fn advance(
        &mut self,
        instances: &Instances,
        round: &mut Round,
        engine: &InstanceEngine,
    ) -> bool {
        let app = &instances.target().app;
        // An outdated task of the right size is being restarted on request.
        let is_due =
            |instance: &Instance| differs(&instance.app, app) && is_resizable(instance, app);
        while self.sent.pop_if(|id| !instances.get(id).is_some_and(is_due)).is_some() {}
        if self.awaits_agents() || !engine.is_subscribed() || instances.counts().unconfirmed > 0 {
            return instances.count(Mark::Stale) > 0;
        }

        let stale = instances.marked(Mark::Stale).flat_map(|key| instances.slot(key));
        let mut due = stale.filter(|instance| is_due(instance)).peekable();
        let Some(first) = due.peek() else { return false };

        let is_last_step_unproven = instances.count(Mark::Vacant) > 0
            || instances.count(Mark::Current) > instances.count(Mark::Done);
        let is_shrinking = shrinks(&first.app, app);
        if is_shrinking && is_last_step_unproven {
            return true;
        }

        let step =
            if is_shrinking { shrink_step(app, instances.target().count) } else { usize::MAX };
        for instance in due.take(step) {
            round.call(calls::resize(&instance.task_id(), request(app)));
            self.sent.push(instance.id.clone());
        }
        round.set_timer(Timer::App(app.id.clone(), AppTimer::Resize), Some(TIMEOUT));
        true
    }
}

/// Returns the number of instances that the upgrade strategy allows to be unhealthy, but at
/// least 1.
fn shrink_step(app: &App, count: u32) -> usize {
    let share = 1.0 - app.upgrade_strategy.minimum_health_capacity;
    ((f64::from(count) * share) as usize).max(1)
}

/// Handles the size that a task reports.
pub(super) fn observe(
    instances: &mut Instances,
    id: &InstanceId,
    size: &v1::TaskSize,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let app = instances.target().app.clone();
    let Some(instance) = instances.get(id).filter(|instance| is_resizable(instance, &app)) else {
        return;
    };

    if amounts(&size.resources) == amounts(&request(&app)) {
        if differs(&instance.app, &app) {
            instances.edit(id, round, cluster, volumes, |instance| {
                instance.task.available &= !shrinks(&instance.app, &app);
                if app.has_segments() {
                    instance.task.resized_from.get_or_insert(instance.app.config_version());
                }
                instance.app = app;
            });
        }
    } else if amounts(&size.resources) != amounts(&request(&instance.app)) {
        // The definition changed again during the resize, for example by a rollback.
        round.call(calls::resize(&instance.task_id(), request(&app)));
    }
}

fn is_resizable(instance: &Instance, app: &App) -> bool {
    instance.phase() >= Phase::NotReady
        && !instance.is_foreign
        && !app.has_mounts()
        && app.can_resize(&instance.app)
        // Only a launch can give a task the check for a new route.
        && app.awaited_port() == instance.app.awaited_port()
}

fn differs(old: &App, new: &App) -> bool {
    (old.cpus, old.mem) != (new.cpus, new.mem)
}

fn shrinks(old: &App, new: &App) -> bool {
    new.cpus < old.cpus || new.mem < old.mem
}

fn request(app: &App) -> Vec<v1::Resource> {
    let scalar = |name: &str, value| v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..v1::Resource::default()
    };
    vec![scalar("cpus", app.cpus), scalar("mem", app.mem)]
}

fn amounts(resources: &[v1::Resource]) -> [mezzo_types::Scalar; 2] {
    let quantities = Resources::from_proto(resources).unwrap_or_default().quantities();
    ["cpus", "mem"].map(|name| quantities.get(&name.into()))
}
