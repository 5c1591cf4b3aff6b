//! `resizeInPlace`. The rolling update pauses while the outdated tasks are resized. A resized task counts as a task of the
//! new definition, and the update then replaces the other tasks as usual. A refusal therefore needs no handling.

use std::time::Duration;

use mezzo_marathon_model::App;
use mezzo_proto::v1;
use mezzo_types::Resources;

use super::instances::Instances;
use super::target::Mark;
use crate::context::Context;
use crate::instance::Phase;
use crate::timers::{AppTimer, Timer};
use crate::{Instance, InstanceId, calls};

/// Time after which the tasks that still have their old size are replaced.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The attempt to resize the tasks of one update. It is not stored, because a new scheduler can simply repeat it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Attempt {
    Due,
    Sent,
}

impl Attempt {
    pub fn of(app: &App) -> Option<Attempt> {
        (app.mezzo.resize_in_place == Some(true)).then_some(Attempt::Due)
    }

    /// Sends the calls once the states of the tasks are known. Returns false if the attempt is over.
    pub fn advance(&mut self, instances: &Instances, cx: &mut Context) -> bool {
        if *self == Attempt::Sent || !cx.is_subscribed() || instances.counts().unconfirmed > 0 {
            return instances.count(Mark::Stale) > 0;
        }
        let app = &instances.target().app;
        // An outdated task of the right size is being restarted on request.
        for instance in instances
            .iter()
            .filter(|instance| differs(&instance.app, app) && is_resizable(instance, app))
        {
            cx.call(calls::resize(&instance.task_id(), request(app)));
            *self = Attempt::Sent;
        }
        cx.set_timer(
            Timer::App(app.id.clone(), AppTimer::Resize),
            (*self == Attempt::Sent).then_some(TIMEOUT),
        );
        *self == Attempt::Sent
    }
}

/// Handles the size that a task reports.
pub(super) fn observe(
    instances: &mut Instances,
    id: &InstanceId,
    size: &v1::TaskSize,
    cx: &mut Context,
) {
    let app = instances.target().app.clone();
    let Some(instance) = instances.get(id).filter(|instance| is_resizable(instance, &app)) else {
        return;
    };
    if amounts(&size.resources) == amounts(&request(&app)) {
        if differs(&instance.app, &app) {
            instances.edit(id, cx, |instance| instance.app = app);
        }
    } else if amounts(&size.resources) != amounts(&request(&instance.app)) {
        // The definition changed again during the resize, for example by a rollback.
        cx.call(calls::resize(&instance.task_id(), request(&app)));
    }
}

fn is_resizable(instance: &Instance, app: &App) -> bool {
    instance.phase() >= Phase::NotReady && app.can_resize(&instance.app)
}

fn differs(old: &App, new: &App) -> bool {
    (old.cpus, old.mem) != (new.cpus, new.mem)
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
