//! Flags for shipping the output of tasks to a syslog collector.

use std::num::NonZeroU64;
use std::path::PathBuf;

use mezzo_types::parse_size;

use super::path_list;
use crate::log_shipping::SinkAddress;

/// The part of [`Flags`](super::Flags) that concerns log shipping.
#[derive(Clone, Debug, clap::Args)]
pub struct LogSinkFlags {
    /// Syslog collector for the output of all tasks: `syslog+tls://HOST:PORT`,
    /// `syslog+tcp://HOST:PORT` or `unix:///PATH`.
    #[arg(long, env = "MEZZO_LOG_SINK", value_name = "URL", help_heading = "Sandboxes and logs")]
    pub(crate) log_sink: Option<SinkAddress>,

    /// PEM file with CA certificates to trust for the collector, in addition to the system's CAs.
    #[arg(long, env = "MEZZO_LOG_SINK_CA", value_name = "FILE", requires = "log_sink")]
    #[arg(help_heading = "Sandboxes and logs")]
    pub(crate) log_sink_ca: Option<PathBuf>,

    /// PEM file with a client certificate and its key, for a collector that requires mutual TLS.
    #[arg(long, env = "MEZZO_LOG_SINK_IDENTITY", value_name = "FILE", requires = "log_sink")]
    #[arg(help_heading = "Sandboxes and logs")]
    pub(crate) log_sink_identity: Option<PathBuf>,

    /// Bytes per second that each top-level role may send to the collector, including the syslog
    /// headers. Further output waits in the task's log files.
    #[arg(long, env = "MEZZO_LOG_SINK_RATE", value_name = "SIZE", default_value = "1MB")]
    #[arg(value_parser = parse_rate, help_heading = "Sandboxes and logs")]
    pub(crate) log_sink_rate: NonZeroU64,
}

impl LogSinkFlags {
    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 4] {
        [
            ("log_sink", self.log_sink.as_ref().map(ToString::to_string)),
            ("log_sink_ca", path_list(self.log_sink_ca.as_slice())),
            ("log_sink_identity", path_list(self.log_sink_identity.as_slice())),
            ("log_sink_rate", Some(format!("{}B", self.log_sink_rate))),
        ]
    }
}

fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(bytes).ok_or_else(|| "must be more than 0".to_owned())
}
