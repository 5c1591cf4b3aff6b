//! Logging, metrics and service manager notifications.
//!
//! - [`init_logging`] writes `tracing` events to stderr. [`Verbosity`] raises the log level
//!   temporarily.
//! - [`Metrics`] is the registry that a daemon passes to its components. Metrics have their Mesos
//!   names, such as `master/tasks_running`. They are exported as Mesos' flat JSON and, under
//!   derived names, to Prometheus.
//! - [`ServiceManager`] reports readiness and shutdown to systemd, and [`Heartbeat`] feeds its
//!   watchdog.
//! - [`chain`] prints an error with all its sources.

mod chain;
mod families;
mod logging;
mod metrics;
mod readings;
#[cfg(target_os = "linux")]
mod service;
mod system;
mod timer;
mod verbosity;

pub use chain::{Chain, chain};
pub use families::{Families, Labels};
pub use logging::{LogError, init_logging, needs_escaping};
pub use metrics::{Counter, Gauge, Metrics};
pub use readings::Readings;
#[cfg(target_os = "linux")]
pub use service::{Heartbeat, ServiceError, ServiceManager};
pub use timer::{Timer, Timing};
pub use verbosity::Verbosity;
