//! Random definitions of apps and jobs.

use mezzo_apps_model::{App, PathId};
use serde_json::{Value, json};

use crate::host::{Behaviour, PASSWORD};
use crate::rng::Rng;

/// The preemptible role.
pub(super) const BATCH: &str = "batch";
/// The roles that may have a guarantee, and are never preempted.
pub(super) const GUARANTEED: [&str; 2] = ["web", "db"];
/// A role without a quota.
pub(super) const GUEST: &str = "guest";
/// The driver of external volumes.
pub(super) const DRIVER: &str = "ebs";
/// More memory than any agent has.
pub(super) const OVERSIZED_MB: f64 = 999_999.0;

pub(super) const CRASHING: Behaviour =
    Behaviour { run_time_ms: Some(50), exit_code: 1, exits_on_sigterm: true };

/// The feature that sets an app apart. The app's id ends with the feature's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Plain,
    Constraint,
    Volume,
    /// The app shares a volume with the other such apps of its role, or has a volume per replica.
    ProjectVolume,
    PerAgent,
    ExternalVolume,
    Singleton,
    Canary,
    Autoscaling,
    /// The app depends on a job that runs with each release.
    Migration,
    Job,
}

impl Feature {
    /// Each run begins with one app of each feature.
    pub const ALL: [Self; 11] = [
        Self::Plain,
        Self::Constraint,
        Self::Volume,
        Self::ProjectVolume,
        Self::PerAgent,
        Self::ExternalVolume,
        Self::Singleton,
        Self::Canary,
        Self::Autoscaling,
        Self::Migration,
        Self::Job,
    ];

    /// Returns the end of the ids of apps with this feature.
    pub fn suffix(self) -> String {
        format!("-{self:?}").to_lowercase()
    }

    /// Returns an app whose instances need `cpus`, followed by the job that it depends on, if any.
    pub(super) fn draw(self, rng: &mut Rng, cpus: f64, hosts: u64) -> Vec<Value> {
        let role = match self {
            Self::Job => BATCH,
            _ => rng.choose(&[GUARANTEED[0], GUARANTEED[0], GUARANTEED[1], BATCH, GUEST]),
        };
        let instances = match self {
            Self::Plain | Self::Constraint => rng.between(1, 3),
            Self::Volume | Self::ProjectVolume | Self::Canary => rng.between(1, 2),
            _ => 1,
        };
        let id = format!("/{role}/a{}{}", rng.below(1_000_000), self.suffix());
        let mut app = plain_app(rng, role, cpus, instances);
        app["id"] = json!(id);

        if self != Self::Job {
            app["mezzo"] = json!({"minHealthyTime": 1, "progressDeadline": rng.between(10, 60)});
        }
        if self == Self::Autoscaling || (self != Self::Job && rng.chance(20)) {
            app["portDefinitions"] = json!([{}]);
            app["mezzo"]["routes"] = json!([format!("h{}.example.com", rng.below(1_000_000))]);
        }
        if self == Self::Plain || rng.chance(20) {
            app["secrets"] = json!({"key": {"source": "key"}});
            app["env"] = json!({"KEY": {"secret": "key"}});
        }
        self.add_to(&mut app, rng, hosts);

        if self != Self::Migration {
            return vec![app];
        }
        let mut job = plain_app(rng, role, 0.1, 1);
        job["id"] = json!(format!("{id}-step"));
        job["cmd"] = command(rng, Some(500));
        job["mezzo"] = json!({"job": {"runOnDeploy": true}});
        app["dependencies"] = json!([job["id"]]);
        vec![app, job]
    }

    fn add_to(self, app: &mut Value, rng: &mut Rng, hosts: u64) {
        match self {
            Self::Plain | Self::Migration => {}
            Self::Constraint if rng.chance(50) => {
                app["constraints"] = json!([["hostname", "UNIQUE"]])
            }
            Self::Constraint => {
                let host = format!("host-{}", rng.below(hosts));
                app["constraints"] = json!([["hostname", "CLUSTER", host]]);
            }
            Self::Volume => app["container"] = persistent_volume(16),
            Self::ProjectVolume => {
                let (name, per_replica) = rng.choose(&[("files", false), ("data", true)]);
                let mount = json!({"name": name, "path": name, "perReplica": per_replica});
                app["mezzo"]["volumes"] = json!([mount]);
            }
            Self::PerAgent => {
                app["cpus"] = json!(0.1);
                app["mezzo"]["instances"] = json!("every");
            }
            Self::ExternalVolume => {
                let name = format!("v{}", rng.below(1_000_000));
                let options = json!({"dvdi/driver": DRIVER});
                let external = json!({"name": name, "provider": "dvdi", "options": options});
                let volume = json!({"containerPath": "data", "mode": "RW", "external": external});
                app["container"] = json!({"type": "MESOS", "volumes": [volume]});
            }
            Self::Singleton => {
                app["labels"] = json!({"MARATHON_SINGLE_INSTANCE_APP": "true"});
                app["unreachableStrategy"] = json!("disabled");
            }
            Self::Canary => app["mezzo"]["canary"] = json!(1),
            Self::Autoscaling => app["mezzo"]["autoscale"] = autoscale(rng),
            Self::Job => {
                let run_time_ms = rng.skewed(10_000, 600_000);
                app["cmd"] = command(rng, Some(run_time_ms));
                app["mezzo"] = json!({"job": {"completions": 4, "parallelism": 2}});
            }
        }
    }
}

pub(super) fn plain_app(rng: &mut Rng, role: &str, cpus: f64, instances: u64) -> Value {
    json!({
        "id": format!("/{role}/a{}", rng.below(1_000_000)), "role": role, "cmd": command(rng, None),
        "cpus": cpus, "mem": 64, "instances": instances, "portDefinitions": [],
        "backoffFactor": 3,
    })
}

/// Returns a container with a persistent volume.
pub(super) fn persistent_volume(size_mb: u64) -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": size_mb}});
    json!({"type": "MESOS", "volumes": [volume]})
}

pub(super) fn autoscale(rng: &mut Rng) -> Value {
    let min = rng.below(2);
    let idle_after = (min == 0).then_some(10);
    json!({
        "min": min, "max": rng.between(2, 4), "target": {"concurrency": 10},
        "idleAfter": idle_after, "scaleDownAfter": 10,
    })
}

/// Returns the fields of a new release, which sometimes crashes or fits on no agent.
pub(super) fn release(rng: &mut Rng, id: &PathId, run_time_ms: Option<u64>) -> Value {
    let env = json!({"V": format!("{PASSWORD}-{}", rng.below(1_000))});
    let mut fields = json!({"id": id, "cmd": command(rng, run_time_ms), "mem": 64, "env": env});
    match rng.below(8) {
        0 => fields["cmd"] = json!(CRASHING.to_string()),
        1 => fields["mem"] = json!(OVERSIZED_MB),
        _ => {}
    }
    fields
}

pub(super) fn is_crashing(app: &App) -> bool {
    app.cmd == Some(CRASHING.to_string())
}

pub(super) fn command(rng: &mut Rng, run_time_ms: Option<u64>) -> Value {
    json!(Behaviour { run_time_ms, exit_code: 0, exits_on_sigterm: rng.chance(80) }.to_string())
}
