//! The list of a daemon's plugins, for its metrics and for `mezzo plugins list`.

use std::path::Path;
use std::sync::Arc;

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_proto::v1::plugins_server::Plugins;
use mezzo_proto::v1::{ListPluginsRequest, ListPluginsResponse};
use mezzo_telemetry::Metrics;
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

use crate::health::Health;

/// Collects the state of a daemon's plugins, and serves it as `mezzo.v1.Plugins`. Clones share the
/// list.
#[derive(Clone, Debug, Default)]
pub struct Monitor(Arc<Mutex<Vec<Arc<Health>>>>);

impl Monitor {
    pub(crate) fn add(&self, name: &str, socket: &Path) -> Arc<Health> {
        let health = Arc::new(Health::new(name, socket));
        self.0.lock().push(Arc::clone(&health));
        health
    }

    /// Exports the metrics `mezzo_plugin_*`.
    pub fn register(&self, metrics: &Metrics) {
        let monitor = self.clone();
        metrics.family_source(move |families| {
            for health in monitor.0.lock().iter() {
                health.export(families);
            }
        });
    }
}

#[tonic::async_trait]
impl Plugins for Monitor {
    async fn list(
        &self,
        request: Request<ListPluginsRequest>,
    ) -> Result<Response<ListPluginsResponse>, Status> {
        Caller::of(request.extensions())
            .check(Action::ViewFlags, None)
            .map_err(|denied| Status::permission_denied(denied.to_string()))?;
        let plugins = self.0.lock().iter().map(|health| health.status()).collect();
        Ok(Response::new(ListPluginsResponse { plugins }))
    }
}
