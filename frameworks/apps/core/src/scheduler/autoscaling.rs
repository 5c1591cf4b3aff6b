//! Asks for the load of the autoscaled apps that are awake. Without such an app, no timer runs.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::{App, PathId};

use super::Scheduler;
use crate::timers::Timer;
use crate::words::counted;
use crate::workload::Workload;
use crate::{Effect, RequestLoad, Usage};

/// Interval at which the routers' reports are read.
const REQUESTS_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the agents are asked. It is longer, because an agent measures all its tasks
/// each time.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);

/// The apps whose load is measured, by the source of the measurements.
#[derive(Default)]
pub(super) struct Measured {
    by_routers: BTreeSet<PathId>,
    by_agents: BTreeSet<PathId>,
}

impl Scheduler {
    /// Returns whether an app has scaled to zero, and waits for a request.
    pub fn is_sleeping(&self, id: &PathId) -> bool {
        self.workloads.get(id).is_some_and(Workload::is_sleeping)
    }

    /// Returns whether an app sleeps when it is idle, so that routers should hold its requests.
    pub fn can_wake(&self, id: &PathId) -> bool {
        self.workloads.get(id).is_some_and(Workload::can_wake)
    }

    /// Starts or ends the measurements of an app that has changed.
    pub(super) fn review_measurements(&mut self, id: &PathId) {
        self.measured.by_routers.remove(id);
        self.measured.by_agents.remove(id);

        let Some(settings) = self.workloads.get(id).and_then(Workload::awake_autoscale) else {
            return;
        };
        if settings.needs_requests() {
            self.measured.by_routers.insert(id.clone());
            self.round.ensure_timer(Timer::Requests, REQUESTS_INTERVAL);
        }
        if settings.needs_usage() {
            self.measured.by_agents.insert(id.clone());
            self.round.ensure_timer(Timer::Usage, USAGE_INTERVAL);
        }
    }

    pub(super) fn ask_for_requests(&mut self) {
        for id in &self.measured.by_routers {
            self.round.ask(Effect::ReadRequests(id.clone()));
            self.round.ensure_timer(Timer::Requests, REQUESTS_INTERVAL);
        }
    }

    pub(super) fn ask_for_usage(&mut self) {
        if self.measured.by_agents.is_empty() {
            return;
        }
        let instances = self.measured.by_agents.iter().flat_map(|id| self.instances(id));
        let ready = instances.filter(|instance| instance.is_ready());
        let agents = ready.map(|instance| instance.agent.id.clone()).collect();
        self.round.ask(Effect::ReadUsage(agents));
        self.round.ensure_timer(Timer::Usage, USAGE_INTERVAL);
    }

    pub(super) fn apply_requests(&mut self, id: &PathId, load: RequestLoad) {
        let Some(workload) = self.workloads.get_mut(id) else { return };
        workload.record_requests(self.round.now, load);
        if workload.autoscale(&mut self.round, &mut self.cluster) {
            self.round.wakeups.add_app(id);
        }
    }

    pub(super) fn apply_usage(&mut self, usage: &Usage) {
        for id in &self.measured.by_agents {
            let Some(workload) = self.workloads.get_mut(id) else { continue };
            workload.record_usage(self.round.now, usage);
            if workload.autoscale(&mut self.round, &mut self.cluster) {
                self.round.wakeups.add_app(id);
            }
        }
    }

    /// Describes a change whose `instances` may not do what its author expects.
    pub(super) fn effect_on_autoscaling(&self, old: Option<&App>, app: &App) -> Option<String> {
        let App { id, instances, .. } = app;
        let Some(settings) = app.mezzo.autoscale else {
            let count = self.workloads.get(id)?.autoscaled_count()?;
            return Some(format!(
                "{id} stops autoscaling; its number of instances was {count}, and is now fixed at {instances}"
            ));
        };

        if *instances == 0 {
            return Some(format!(
                "{id} is stopped, so neither load nor a request starts it; `mezzo app scale {id} 1` resumes autoscaling"
            ));
        }
        if old.is_some_and(|old| old.instances == 0) {
            let first = counted(settings.bounded(*instances), "instance");
            return Some(format!("{id} starts with {first}, and then autoscales"));
        }

        let is_ignored = old.is_some_and(|old| old.instances != *instances);
        is_ignored.then(|| format!("{id} is autoscaled, so it keeps its number of instances"))
    }
}
