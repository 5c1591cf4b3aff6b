//! The data from which queries are answered: the master's state, and the history of its resources.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_access::Caller;
use parking_lot::Mutex;
use serde::Serialize;

use crate::cluster::{Cluster, Masters};
use crate::content::{Amounts, encode};
use crate::query::Query;
use crate::reader::{Reader, SummaryCache};
use crate::viewer::Viewer;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// One hour of samples. Longer histories belong in Prometheus.
const SAMPLES_MAX: usize = 360;

/// The data of one term as the leader.
pub struct Source {
    pub(crate) name: Option<String>,
    pub(crate) cluster: Box<dyn Cluster>,
    pub(crate) masters: Box<dyn Fn() -> Masters + Send + Sync>,
    pub(crate) summaries: SummaryCache,
    history: Mutex<VecDeque<Sample>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Sample {
    time: f64,
    total: Amounts,
    allocated: Amounts,
    tasks: usize,
}

impl Source {
    /// Creates the source for the cluster that is called `name`.
    pub fn new(
        name: Option<String>,
        cluster: impl Cluster + 'static,
        masters: impl Fn() -> Masters + Send + Sync + 'static,
    ) -> Arc<Self> {
        let (cluster, masters) = (Box::new(cluster), Box::new(masters));
        Arc::new(Self {
            name,
            cluster,
            masters,
            summaries: SummaryCache::default(),
            history: Mutex::default(),
        })
    }

    /// Answers a query once, with a JSON text. The calling thread may have to visit every task.
    pub fn read(&self, caller: &Caller, query: &Query) -> String {
        Reader::new(self, &Viewer::of(caller)).read(query).update(None)
    }

    /// Samples the cluster's resources, until the future is dropped.
    pub async fn record_history(self: Arc<Self>) {
        loop {
            self.sample();
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn sample(&self) {
        let totals = self.cluster.totals();
        let tasks: usize =
            self.cluster.frameworks().iter().map(|framework| framework.task_count()).sum();
        let mut history = self.history.lock();
        if history.len() == SAMPLES_MAX {
            history.pop_front();
        }
        history.push_back(Sample {
            time: unix_time().floor(),
            total: Amounts(totals.total),
            allocated: Amounts(totals.allocated),
            tasks,
        });
    }

    /// Returns the samples as JSON. They are sums over all users and roles, so a restricted viewer gets no samples.
    pub(crate) fn history(&self, viewer: &Viewer) -> String {
        if !viewer.sees_all() {
            return "[]".to_owned();
        }
        encode(&*self.history.lock())
    }
}

/// Returns the current time in seconds since 1970.
pub fn unix_time() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}
