//! The history of the allocated resources and of the number of tasks, for the cluster and for each
//! role.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use mezzo_authorization::Action;
use serde::Serialize;

use crate::cluster::{Cluster, Load, RoleLoad};
use crate::viewer::Viewer;

/// One hour of samples. Longer histories belong in Prometheus.
const SAMPLES_MAX: usize = 360;
/// Maximum number of roles in a sample. The history then takes up to 14 MiB. Only users who may
/// view everything get a sample with more roles.
const ROLES_MAX: usize = 1000;

/// The samples of one term, oldest first. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct History(VecDeque<Record>);

#[derive(Clone)]
struct Record {
    time: f64,
    cluster: Load,
    /// `None` if too many roles held resources.
    roles: Option<Arc<[RoleLoad]>>,
}

/// The part of the cluster's load that a viewer may see.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Sample {
    time: f64,
    cpus: f64,
    mem: f64,
    /// Absent if the ACLs select the viewer's tasks by user instead of by role.
    tasks: Option<usize>,
}

impl History {
    pub(crate) fn record(&mut self, time: f64, cluster: &dyn Cluster) {
        let tasks = cluster.frameworks().iter().map(|framework| framework.task_count()).sum();
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Record {
            time,
            cluster: Load::new(&cluster.totals().allocated, tasks),
            roles: cluster.role_loads(ROLES_MAX).map(Arc::from),
        });
    }

    /// Returns the samples for a viewer who now sees `visible_tasks` tasks.
    pub(crate) fn seen_by(&self, viewer: &Viewer, visible_tasks: usize) -> Vec<Sample> {
        if viewer.sees_all() {
            let samples = self.0.iter().map(|record| {
                let Load { cpus, mem, tasks } = record.cluster;
                Sample { time: record.time, cpus, mem, tasks: Some(tasks) }
            });
            return samples.collect();
        }

        let loads = self.0.iter().filter_map(|record| record.roles.as_deref()).flatten();
        let mut visible = BTreeSet::new();
        visible.extend(loads.map(|entry| &*entry.role));
        let mut counted = visible.clone();
        visible.retain(|role| viewer.may(Action::ViewRoles, role));
        counted.retain(|role| viewer.sees_all_tasks_in(role));
        let has_counts = !counted.is_empty() || visible_tasks == 0;

        let samples = self.0.iter().filter_map(|record| {
            let roles = record.roles.as_deref()?;
            let Load { cpus, mem, .. } = sum(roles, &visible);
            let tasks = has_counts.then(|| sum(roles, &counted).tasks);
            Some(Sample { time: record.time, cpus, mem, tasks })
        });
        samples.collect()
    }
}

fn sum(loads: &[RoleLoad], roles: &BTreeSet<&str>) -> Load {
    let mut sum = Load::default();
    for RoleLoad { load, .. } in loads.iter().filter(|entry| roles.contains(&*entry.role)) {
        sum.cpus += load.cpus;
        sum.mem += load.mem;
        sum.tasks += load.tasks;
    }
    sum
}
