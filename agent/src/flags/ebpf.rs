//! Flags for the eBPF programs.

use std::path::PathBuf;

use mezzo_agent_accounting::{CAPACITY, PortPolicy};
use mezzo_agent_containerizer::accounts::AccountsOptions;

/// The part of [`Flags`](super::Flags) that concerns eBPF.
#[derive(Clone, Debug, clap::Args)]
pub struct EbpfFlags {
    /// Use eBPF for task accounting, port and device control, and the cluster network; `auto`
    /// enables it if the machine supports it.
    #[arg(id = "ebpf", long = "ebpf", env = "MEZZO_EBPF", default_value = "auto", value_name = "auto|off", value_parser = ebpf, action = clap::ArgAction::Set)]
    #[arg(help_heading = "eBPF")]
    pub enabled: bool,

    /// Maximum number of containers that eBPF tracks; further launches fail. Unused capacity takes
    /// no memory.
    #[arg(long, env = "MEZZO_EBPF_CAPACITY", default_value_t = CAPACITY, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    #[arg(help_heading = "eBPF")]
    pub ebpf_capacity: u32,

    /// Mount point of the BPF file system, which keeps programs and maps across agent restarts;
    /// mounted if necessary.
    #[arg(long, env = "MEZZO_BPFFS", default_value = "/sys/fs/bpf")]
    #[arg(help_heading = "eBPF")]
    pub bpffs: PathBuf,

    /// Record histograms of the time that tasks wait for a CPU. Costs about 100 ns per context
    /// switch.
    #[arg(long, env = "MEZZO_RUN_QUEUE_HISTOGRAM", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "eBPF")]
    pub run_queue_histogram: bool,
}

impl EbpfFlags {
    /// Returns the eBPF options. `port` is the port on which the agent listens.
    pub(crate) fn options(
        &self,
        port: u16,
        offered_ports: Vec<u16>,
        port_policy: PortPolicy,
    ) -> AccountsOptions {
        AccountsOptions {
            enabled: self.enabled,
            bpffs: self.bpffs.clone(),
            delays: self.run_queue_histogram,
            capacity: self.ebpf_capacity,
            agent_port: Some(port),
            offered_ports,
            port_policy,
        }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 4] {
        [
            ("ebpf", Some(if self.enabled { "auto" } else { "off" }.to_owned())),
            ("ebpf_capacity", Some(self.ebpf_capacity.to_string())),
            ("bpffs", Some(self.bpffs.display().to_string())),
            ("run_queue_histogram", Some(self.run_queue_histogram.to_string())),
        ]
    }
}

fn ebpf(text: &str) -> Result<bool, String> {
    match text {
        "auto" => Ok(true),
        "off" => Ok(false),
        other => Err(format!("unknown mode `{other}`: use auto or off")),
    }
}
