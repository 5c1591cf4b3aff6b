//! The agent's API, on a single port: HTTP/1.1 for Mesos tools and gRPC for new clients.

mod browse;
mod built_images;
mod containers;
mod delivered_files;
mod encoding;
mod executor;
mod executor_grpc;
mod executor_http;
mod executor_service;
mod files;
mod images;
mod images_grpc;
mod kept_blobs;
mod log_reader;
mod logging;
mod logs_grpc;
mod metrics;
mod mime;
mod namespaces;
mod open_files;
mod operator;
mod operator_grpc;
mod read_threads;
mod reader;
mod routes;
mod sandbox_layout;
mod source;
mod state;
mod statistics;
mod v0;
mod virtual_path;
mod volumes;

use mezzo_access::ExecutorTokens;
use mezzo_agent_images::{Images, KeptImages};
use mezzo_http_server::{Budget, Charge, Limits};
use mezzo_plugins::Monitor;
use mezzo_proto::{Required, memory_of, v1};
use mezzo_store::Store;
use mezzo_telemetry::Metrics;
use tokio::sync::watch;

pub(crate) use containers::{ContainerApi, accept_executor_tokens};
pub(crate) use files::Files;
pub(crate) use log_reader::open_log;
pub(crate) use namespaces::NamespaceServices;
pub(crate) use open_files::OpenFiles;
pub use routes::RoutesError;
pub(crate) use routes::{GUARDED_ENDPOINTS, endpoint, executor_router, is_under, router};
pub(crate) use v0::Drivers;
pub(crate) use volumes::VolumeApi;

use self::encoding::HttpError;
use crate::event_loop::executors::ExecutorHandle;
use crate::meter::Meter;
use crate::view::View;

/// Maximum size of an operator API request, in bytes. No operator call needs to be large.
pub(crate) const MAX_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// Maximum size of an executor's call, in bytes. SUBSCRIBE can be large, because it lists all
/// unacknowledged tasks with their data.
pub(crate) const MAX_EXECUTOR_BYTES: usize = 64 * 1024 * 1024;

/// The Mesos release whose v1 API is served. Mesos clients use it to detect features.
pub(crate) const MESOS_VERSION: &str = "1.11.0";

/// State shared by all handlers.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) view: View,
    pub(crate) meter: Meter,
    pub(crate) metrics: Metrics,
    pub(crate) limits: Limits,
    /// The memory budget that all large requests of the API share.
    pub(crate) budget: Budget,
    pub(crate) files: Files,
    pub(crate) images: Images,
    pub(crate) kept: KeptImages,
    pub(crate) plugins: Monitor,
    /// `None` in tests without a containerizer.
    pub(crate) volumes: Option<VolumeApi>,
    /// `None` in tests without a containerizer.
    pub(crate) containers: Option<ContainerApi>,
    pub(crate) executors: ExecutorHandle,
    /// Verifies executor tokens; `None` if executor authentication is off.
    pub(crate) tokens: Option<ExecutorTokens>,
    /// True if executors may use the v0 protocol.
    pub(crate) serves_v0: bool,
    /// Used only to report disk health.
    pub(crate) store: Store,
    /// Host name of the master that the agent found last.
    pub(crate) master_hostname: watch::Receiver<String>,
    /// Name and value of every flag that is set.
    pub(crate) flags: Vec<v1::Flag>,
    /// Start time of the agent, in seconds since 1970.
    pub(crate) start_time: f64,
}

impl Context {
    fn containers(&self) -> Result<&ContainerApi, HttpError> {
        self.containers.as_ref().ok_or_else(|| {
            HttpError::new(http::StatusCode::NOT_IMPLEMENTED, "this agent has no containerizer")
        })
    }

    /// Reserves the size of a decoded request in the API's memory budget. Dropping the returned
    /// `Charge` releases the reservation, so keep it for as long as the request is in memory.
    fn charge(&self, request: &impl Required) -> Result<Charge, HttpError> {
        Ok(self.budget.charge(memory_of(request))?)
    }
}

#[cfg(test)]
impl Context {
    /// Creates the context of an agent with `view` and no containers. Must be called within a
    /// runtime.
    fn idle(view: View) -> Self {
        let missing_dir = std::path::Path::new("/nonexistent");
        let files = Files::new(view.clone(), missing_dir, Default::default(), OpenFiles::new(1024))
            .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let layout = mezzo_store::Layout::new("agent", 1, []);
        let images = Images::new(mezzo_agent_images::ImagesConfig::new(missing_dir.to_owned()));

        Context {
            view,
            meter: Meter::idle(),
            metrics: Metrics::new(),
            limits: Limits::new(8),
            budget: Budget::new(1 << 20),
            files,
            kept: KeptImages::new(images.clone()),
            images,
            volumes: None,
            containers: None,
            plugins: Monitor::default(),
            executors: ExecutorHandle::new().0,
            tokens: None,
            serves_v0: false,
            store: Store::open(dir.path(), &layout).unwrap(),
            master_hostname: watch::channel("master.example".to_owned()).1,
            flags: Vec::new(),
            start_time: 12.5,
        }
    }
}
