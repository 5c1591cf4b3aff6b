//! The data from which queries are answered: the master's state, and the history of its resources.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_access::Caller;
use parking_lot::Mutex;

use crate::cluster::{Cluster, Masters};
use crate::history::History;
use crate::query::Query;
use crate::reader::{Reader, SummaryCache};
use crate::viewer::Viewer;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// The data of one term as the leader.
pub struct Source {
    pub(crate) name: Option<String>,
    pub(crate) cluster: Box<dyn Cluster>,
    pub(crate) masters: Box<dyn Fn() -> Masters + Send + Sync>,
    pub(crate) summaries: SummaryCache,
    pub(crate) history: Mutex<History>,
}

impl Source {
    /// Creates the source for the cluster that is called `name`.
    pub fn new(
        name: Option<String>,
        cluster: impl Cluster + 'static,
        masters: impl Fn() -> Masters + Send + Sync + 'static,
    ) -> Arc<Self> {
        let cluster = Box::new(cluster);
        let masters = Box::new(masters);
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
            self.history.lock().record(unix_time().floor(), &*self.cluster);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// Returns the current time in seconds since 1970.
pub fn unix_time() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}
