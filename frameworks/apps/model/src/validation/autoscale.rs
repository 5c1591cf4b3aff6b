//! Rules for `mezzo.autoscale`.

use super::{INSTANCES_MAX, in_range};
use crate::{App, Autoscale, Invalid, Seconds};

/// Maximum value of a target. Percentages can exceed 100, because an instance may use idle CPUs.
const TARGET_MAX: f64 = 1e6;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    let Some(settings) = &app.mezzo.autoscale else { return };
    if let Some(other) = conflict(app) {
        errors.add("/mezzo/autoscale", format!("cannot be combined with {other}"));
        return;
    }
    errors.within("/mezzo/autoscale", |errors| {
        numbers(settings, errors);
        routes(app, settings, errors);
    });
}

fn conflict(app: &App) -> Option<&'static str> {
    let has_volumes =
        app.is_resident() || app.writes_outside_sandbox() || !app.plugin_volumes().is_empty();
    let conflicts = [
        (app.mezzo.job.is_some(), "job"),
        (app.mezzo.instances.is_some(), "one instance on each agent"),
        (app.is_single_instance(), "the label MARATHON_SINGLE_INSTANCE_APP"),
        (has_volumes, "persistent, external or writable host volumes; scale such an app by hand"),
    ];
    conflicts.into_iter().find_map(|(applies, other)| applies.then_some(other))
}

fn numbers(settings: &Autoscale, errors: &mut Invalid) {
    let Autoscale { min, max, target, idle_after, .. } = *settings;
    in_range(errors, "/max", max, 1.0..=INSTANCES_MAX);
    errors.require(min <= max, "/min", format!("must not exceed the maximum of {max}"));

    errors.require(
        max <= min.max(1) || !target.is_empty(),
        "/target",
        "is missing; set cpu, concurrency or runQueueDelay, for example with `--target cpu=70%`",
    );
    for (metric, value) in target.metrics() {
        in_range(errors, &format!("/target/{}", metric.field()), value, 1.0..=TARGET_MAX);
    }

    if let Some(time) = idle_after {
        errors.require(min == 0, "/idleAfter", "needs a minimum of 0 instances");
        errors.require(time >= Seconds::new(1), "/idleAfter", "must be at least 1 second");
    }
}

fn routes(app: &App, settings: &Autoscale, errors: &mut Invalid) {
    let routes = &app.mezzo.routes;
    let http_routes = routes.iter().filter(|route| route.protocol.has_requests()).count();
    errors.require(
        settings.min > 0 || (http_routes > 0 && http_routes == routes.len()),
        "/min",
        "can be 0 only with an HTTP route and without TCP or TLS routes, because only routed requests wake the app",
    );
    errors.require(
        settings.target.concurrency.is_none() || http_routes > 0,
        "/target/concurrency",
        "needs an HTTP route, because the routers count the requests",
    );
}
