//! The list of a daemon's plugins, for its metrics and for `mezzo plugins list`.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_proto::v1::plugins_server::Plugins;
use mezzo_proto::v1::{ListPluginsRequest, ListPluginsResponse};
use mezzo_telemetry::Metrics;
use tonic::{Request, Response, Status};

use crate::health::Health;

/// Collects the state of a daemon's plugins, and serves it as `mezzo.v1.Plugins`. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct Monitor(Arc<Mutex<Vec<Arc<Health>>>>);

impl Monitor {
    pub(crate) fn add(&self, name: &str, socket: &Path) -> Arc<Health> {
        let health = Arc::new(Health::new(name, socket));
        self.lock().push(Arc::clone(&health));
        health
    }

    /// Exports the metrics `mezzo_plugin_*`.
    pub fn register(&self, metrics: &Metrics) {
        let monitor = self.clone();
        metrics.family_source(move |families| {
            monitor.lock().iter().for_each(|health| health.export(families));
        });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Health>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        let plugins = self.lock().iter().map(|health| health.status()).collect();
        Ok(Response::new(ListPluginsResponse { plugins }))
    }
}
