//! Flags for the resources and attributes that the agent offers.

use std::path::PathBuf;

use mezzo_agent_containerizer::gpus::GpuOptions;
use mezzo_agent_core::ReconfigurationPolicy;
use mezzo_proto::v1;
use mezzo_types::{format_domain, parse_domain};

use super::parsers::text_or_file;
use super::path_list;

/// The part of [`Flags`](super::Flags) that describes this machine to the master.
#[derive(Clone, Debug, clap::Args)]
pub struct MachineFlags {
    /// Resources to offer, for example `cpus:4;mem:8192;ports:[31000-32000]`.
    ///
    /// Also accepts JSON, or file:///PATH of a file in either format. Omitted cpus, mem, disk and
    /// ports are detected, as are gpus if `gpus` is in --isolation.
    #[arg(long, env = "MEZZO_RESOURCES", value_parser = text_or_file)]
    #[arg(help_heading = "Resources")]
    pub resources: Option<String>,

    /// Role for which resources are reserved if they name no role; `*` leaves them unreserved.
    #[arg(long, alias = "default_role", env = "MEZZO_DEFAULT_ROLE", default_value = "*")]
    #[arg(help_heading = "Resources")]
    pub default_role: String,

    /// Attributes that frameworks see in offers, for example `rack:a1;ssd:1`, or file:///PATH of a
    /// file with them.
    #[arg(long, env = "MEZZO_ATTRIBUTES", value_parser = text_or_file)]
    #[arg(help_heading = "Resources")]
    pub attributes: Option<String>,

    /// Fault domain of this machine, for example eu-1/eu-1a, or JSON as in Mesos. The master needs
    /// --domain too.
    #[arg(long, env = "MEZZO_DOMAIN", value_name = "REGION/ZONE", value_parser = parse_domain)]
    #[arg(help_heading = "Resources")]
    pub domain: Option<v1::DomainInfo>,

    /// Changes of flags allowed after the agent has joined the cluster.
    ///
    /// `equal` allows no change. `additive` allows adding resources, attributes and a domain, and
    /// increasing existing resources. Detected resources, and the resources and attributes of
    /// plugins, may always change.
    #[arg(
        long,
        alias = "reconfiguration_policy",
        env = "MEZZO_RECONFIGURATION_POLICY",
        default_value = "equal",
        value_name = "equal|additive",
        value_parser = reconfiguration_policy
    )]
    #[arg(help_heading = "Resources")]
    pub reconfiguration_policy: ReconfigurationPolicy,

    /// Comma-separated GPU device nodes, for example `/dev/dri/renderD128`.
    ///
    /// Use this for GPUs that NVML does not detect. Requires `gpus` in --isolation.
    #[arg(
        long,
        alias = "gpu_devices",
        env = "MEZZO_GPU_DEVICES",
        value_name = "PATH,…",
        value_delimiter = ','
    )]
    #[arg(help_heading = "Resources")]
    pub gpu_devices: Vec<PathBuf>,

    /// Comma-separated directories with CDI specifications, which list the driver files for tasks
    /// with GPUs and an image.
    #[arg(long, env = "MEZZO_CDI_SPEC_DIRS", value_name = "DIR,…", value_delimiter = ',')]
    #[arg(default_value = "/etc/cdi,/var/run/cdi", help_heading = "Resources")]
    pub cdi_spec_dirs: Vec<PathBuf>,

    /// Path of the NVIDIA Management Library, used to detect GPUs if `gpus` is in --isolation
    /// [default: libnvidia-ml.so.1 in the library search path]
    #[arg(long, alias = "nvml_library", env = "MEZZO_NVML_LIBRARY", value_name = "PATH")]
    #[arg(help_heading = "Resources")]
    pub nvml_library: Option<PathBuf>,
}

impl MachineFlags {
    pub(crate) fn gpu_options(&self) -> GpuOptions {
        GpuOptions { devices: self.gpu_devices.clone(), nvml_library: self.nvml_library.clone() }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 8] {
        let policy = match self.reconfiguration_policy {
            ReconfigurationPolicy::Equal => "equal",
            ReconfigurationPolicy::Additive => "additive",
        };
        [
            ("resources", self.resources.clone()),
            ("default_role", Some(self.default_role.clone())),
            ("attributes", self.attributes.clone()),
            ("domain", self.domain.as_ref().map(format_domain)),
            ("reconfiguration_policy", Some(policy.to_owned())),
            ("gpu_devices", path_list(&self.gpu_devices)),
            ("cdi_spec_dirs", path_list(&self.cdi_spec_dirs)),
            ("nvml_library", path_list(self.nvml_library.as_slice())),
        ]
    }
}

fn reconfiguration_policy(text: &str) -> Result<ReconfigurationPolicy, String> {
    match text {
        "equal" => Ok(ReconfigurationPolicy::Equal),
        "additive" => Ok(ReconfigurationPolicy::Additive),
        other => Err(format!("unknown policy `{other}`: use equal or additive")),
    }
}
