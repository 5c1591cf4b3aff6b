//! Flags for revocable resources and evictions.

use std::time::Duration;

use mezzo_agent_core::{Lend, LendingConfig};
use mezzo_types::format_duration;

use super::parsers::duration_at_most;

/// Longest `--eviction-grace`. A launch waits for evictions, and an executor has only a minute to
/// register.
const EVICTION_GRACE_MAX: Duration = Duration::from_secs(30);

/// The value of `--lend`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LendMode {
    /// Lend nothing.
    Off,
    /// Lend the CPUs and memory that no regular task has requested, such as idle reservations and
    /// guarantees.
    Unallocated,
    /// Also lend the CPU time that regular tasks have requested but do not use. Needs eBPF.
    Unused,
}

/// The part of [`Flags`](super::Flags) that lends idle resources.
#[derive(Clone, Debug, clap::Args)]
pub struct LendingFlags {
    /// Resources to lend to revocable tasks. The agent evicts such tasks when regular tasks need
    /// the resources.
    #[arg(long, env = "MEZZO_LEND", value_enum, default_value_t = LendMode::Off)]
    #[arg(help_heading = "Lending")]
    pub lend: LendMode,

    /// Maximum time between SIGTERM and SIGKILL for an evicted or preempted task; at most 30secs.
    #[arg(long, env = "MEZZO_EVICTION_GRACE", default_value = "3secs", value_parser = duration_at_most(EVICTION_GRACE_MAX))]
    #[arg(value_name = "TIME", help_heading = "Lending")]
    pub eviction_grace: Duration,

    /// Seconds that a regular task may wait for a CPU per second of CPU time. Above that, the agent
    /// evicts revocable tasks if they are the cause. 0 disables these evictions.
    #[arg(long, env = "MEZZO_QOS_MAX_DELAY", default_value = "0.25", value_name = "RATIO", value_parser = parse_ratio)]
    #[arg(help_heading = "Lending")]
    pub qos_max_delay: f64,
}

impl LendingFlags {
    pub(crate) fn config(&self) -> LendingConfig {
        LendingConfig {
            mode: match self.lend {
                LendMode::Off => Lend::Off,
                LendMode::Unallocated => Lend::Unallocated,
                LendMode::Unused => Lend::Unused,
            },
            eviction_grace: self.eviction_grace,
            qos_max_delay: Some(self.qos_max_delay).filter(|ratio| *ratio > 0.0),
        }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 3] {
        [
            ("lend", Some(format!("{:?}", self.lend).to_lowercase())),
            ("eviction_grace", Some(format_duration(self.eviction_grace))),
            ("qos_max_delay", Some(self.qos_max_delay.to_string())),
        ]
    }
}

fn parse_ratio(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|ratio| *ratio >= 0.0)
        .ok_or("must be a number that is not negative, such as 0.25")
}
