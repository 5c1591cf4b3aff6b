//! The metrics of one copy; `catalog.tsv` describes them.

pub(crate) mod series;

use mezzo_apps_core::{Event, Scheduler};
use mezzo_apps_model::PathId;
use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_sdk::v1::TaskState;
use mezzo_telemetry::{Counter, Metrics, Timer};
use serde::Serialize;

use crate::json::{self, EmptyObject, Object};

pub(crate) struct Instruments {
    pub(crate) registry: Metrics,
    pub(crate) writes: Timer,
    deployments_succeeded: Counter,
    deployments_failed: Counter,
    tasks_failed: Counter,
}

impl Instruments {
    pub(crate) fn new() -> Self {
        let registry = Metrics::new();
        Self {
            writes: registry.timer("marathon/state_write_ms"),
            deployments_succeeded: registry.counter("marathon/deployments_succeeded"),
            deployments_failed: registry.counter("marathon/deployments_failed"),
            tasks_failed: registry.counter("marathon/tasks_failed"),
            registry,
        }
    }

    pub(crate) fn count(&self, event: &Event) {
        match event {
            Event::DeploymentSucceeded(_) => self.deployments_succeeded.inc(),
            Event::DeploymentFailed(..) => self.deployments_failed.inc(),
            Event::StatusUpdate { instance, .. }
                if matches!(instance.task.state, TaskState::TaskFailed | TaskState::TaskError) =>
            {
                self.tasks_failed.inc();
            }
            _ => {}
        }
    }

    /// Sets the gauges. Without a core, which only the leader has, they are 0.
    pub(crate) fn observe(&self, core: Option<&Scheduler>) {
        let set = |name, read: fn(&Scheduler) -> usize| {
            self.registry.gauge(name).set(core.map_or(0, read) as f64);
        };

        set("marathon/elected", |_| 1);
        set("marathon/apps_active", |core| core.catalog().apps(&PathId::root()).count());
        set("marathon/apps_held", |core| core.held().count());
        set("marathon/deployments_active", |core| core.deployments().count());
        set("marathon/instances_running", |core| {
            core.all_instances()
                .filter(|instance| instance.task.state == TaskState::TaskRunning)
                .count()
        });
        set("marathon/instances_ready", |core| {
            core.all_instances().filter(|instance| instance.is_shown_ready()).count()
        });
    }

    /// Counts the hosts in each state that needs an operator.
    pub(crate) fn observe_certificates(&self, statuses: &[CertificateStatus]) {
        for (name, state) in [
            ("marathon/certificates_renewal_failed", CertificateState::RenewalFailed),
            ("marathon/certificates_expiring", CertificateState::Expiring),
            ("marathon/certificates_expired", CertificateState::Expired),
            ("marathon/certificates_missing", CertificateState::Missing),
        ] {
            let hosts = statuses.iter().filter(|status| status.state == state).count();
            self.registry.gauge(name).set(hosts as f64);
        }
    }

    /// Returns all values as gauges, in Marathon's JSON.
    pub(crate) fn to_json(&self) -> String {
        let values = self.registry.snapshot().into_iter();
        let gauges =
            values.map(|(name, value)| (name.replace(['/', '_'], ".") + ".gauge", Gauge { value }));

        json::to_string(&DropwizardMetrics {
            version: "4.0.0",
            counters: EmptyObject {},
            gauges: Object(gauges.collect()),
            histograms: EmptyObject {},
            meters: EmptyObject {},
            timers: EmptyObject {},
        })
    }
}

/// Metrics in the format of Dropwizard Metrics, which Marathon uses.
#[derive(Serialize)]
struct DropwizardMetrics {
    version: &'static str,
    counters: EmptyObject,
    gauges: Object<String, Gauge>,
    histograms: EmptyObject,
    meters: EmptyObject,
    timers: EmptyObject,
}

#[derive(Serialize)]
struct Gauge {
    value: f64,
}
