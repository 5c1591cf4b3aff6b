//! Flags for the isolators.

use std::path::PathBuf;

use mezzo_agent_accounting::PortPolicy;
use mezzo_agent_containerizer::gpus::Gpus;
use mezzo_agent_containerizer::isolators::{
    AllowedDevicesError, DEFAULT_CAPABILITIES, DEFAULT_ISOLATION, DEFAULT_PIDS_LIMIT,
    IsolationOptions, Profiles, allowed_devices, parse_capabilities,
};

use super::path_list;

/// The part of [`Flags`](super::Flags) that chooses and configures the isolators.
#[derive(Clone, Debug, clap::Args)]
pub struct IsolationFlags {
    /// Comma-separated isolators to apply to every container.
    #[arg(id = "isolation", long = "isolation", env = "MEZZO_ISOLATION", value_name = "ISOLATION", default_value = DEFAULT_ISOLATION)]
    #[arg(help_heading = "Isolation")]
    pub isolators: String,

    /// Parent cgroup of all containers, in every hierarchy.
    #[arg(long, alias = "cgroups_root", env = "MEZZO_CGROUPS_ROOT", default_value = "mezzo")]
    #[arg(help_heading = "Isolation")]
    pub cgroups_root: String,

    /// Limit each task to the CPU time that it requested, even on an idle machine. A task's own CPU
    /// limit takes precedence; `mezzo run` without --cpus sets that limit to unlimited.
    #[arg(long, alias = "cgroups_enable_cfs", env = "MEZZO_CGROUPS_ENABLE_CFS", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub cgroups_enable_cfs: bool,

    /// Maximum number of processes and threads per container; 0 for no limit.
    #[arg(long, alias = "pids_limit", env = "MEZZO_PIDS_LIMIT", default_value_t = DEFAULT_PIDS_LIMIT)]
    #[arg(help_heading = "Isolation")]
    pub pids_limit: u64,

    /// Policy for tasks that bind a port outside their resources.
    ///
    /// `protect` fails the bind with EPERM if the agent offers the port, and `enforce` for every
    /// port. `observe` only counts and logs the bind, and `off` ignores it.
    #[arg(long, env = "MEZZO_PORTS_POLICY", default_value = "protect", value_name = "enforce|protect|observe|off", value_parser = ports_policy)]
    #[arg(help_heading = "Isolation")]
    pub ports_policy: PortPolicy,

    /// Allow tasks to bind ephemeral ports (port 0) under --ports-policy=enforce.
    #[arg(long, env = "MEZZO_PORTS_ALLOW_EPHEMERAL", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub ports_allow_ephemeral: bool,

    /// Additional devices that every task may use.
    ///
    /// A comma-separated list of PATH or PATH:ACCESS, where ACCESS combines r, w and m; or JSON as
    /// in Mesos. null, zero, full, random, urandom, tty, ptmx and pseudo-terminals are always
    /// allowed.
    #[arg(
        long,
        alias = "allowed_devices",
        env = "MEZZO_ALLOWED_DEVICES",
        value_name = "PATH[:rwm],…"
    )]
    #[arg(help_heading = "Isolation")]
    pub allowed_devices: Option<String>,

    /// Capability bounding set of tasks [default: Docker's, without NET_RAW]
    ///
    /// Limits tasks that run as root, and setuid programs. A comma-separated list of names such as
    /// NET_ADMIN, or ALL, or JSON as in Mesos. Requires `confinement` in --isolation.
    #[arg(long, alias = "bounding_capabilities", env = "MEZZO_BOUNDING_CAPABILITIES", default_value = DEFAULT_CAPABILITIES, hide_default_value = true, value_name = "NAME,…", value_parser = parse_capabilities)]
    #[arg(help_heading = "Isolation")]
    pub bounding_capabilities: u64,

    /// Allow non-root tasks to gain privileges through programs such as `sudo`.
    ///
    /// By default such programs run as the task's user. Applies if `confinement` is in --isolation.
    #[arg(long, env = "MEZZO_ALLOW_PRIVILEGE_ESCALATION", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub allow_privilege_escalation: bool,

    /// Directory of seccomp profiles, in Docker's format, that tasks can select. Requires `seccomp`
    /// in --isolation.
    #[arg(
        long,
        alias = "seccomp_config_dir",
        env = "MEZZO_SECCOMP_CONFIG_DIR",
        value_name = "DIRECTORY"
    )]
    #[arg(help_heading = "Isolation")]
    pub seccomp_config_dir: Option<PathBuf>,

    /// Seccomp profile for tasks that do not select a profile: a file name in --seccomp-config-dir
    /// [default: a built-in profile that denies rarely needed system calls]
    #[arg(
        long,
        alias = "seccomp_profile_name",
        env = "MEZZO_SECCOMP_PROFILE_NAME",
        value_name = "NAME"
    )]
    #[arg(help_heading = "Isolation")]
    pub seccomp_profile_name: Option<String>,
}

impl IsolationFlags {
    pub(crate) fn options(
        &self,
        gpus: Gpus,
        cdi_spec_dirs: Vec<PathBuf>,
    ) -> Result<IsolationOptions, AllowedDevicesError> {
        Ok(IsolationOptions {
            hard_cpu: self.cgroups_enable_cfs,
            pids_limit: (self.pids_limit > 0).then_some(self.pids_limit),
            ports_policy: self.ports_policy,
            ports_ephemeral: self.ports_allow_ephemeral,
            allowed_devices: allowed_devices(self.allowed_devices.as_deref().unwrap_or_default())?,
            gpus,
            cdi_spec_dirs,
            capabilities: self.bounding_capabilities,
            allow_privilege_escalation: self.allow_privilege_escalation,
            profiles: Profiles {
                directory: self.seccomp_config_dir.clone(),
                default: self.seccomp_profile_name.clone(),
            },
            additional: Vec::new(),
        })
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 11] {
        let ports_policy = match self.ports_policy {
            PortPolicy::Enforce => "enforce",
            PortPolicy::Protect => "protect",
            PortPolicy::Observe => "observe",
            PortPolicy::Off => "off",
        };
        [
            ("isolation", Some(self.isolators.clone())),
            ("cgroups_root", Some(self.cgroups_root.clone())),
            ("cgroups_enable_cfs", Some(self.cgroups_enable_cfs.to_string())),
            ("pids_limit", Some(self.pids_limit.to_string())),
            ("ports_policy", Some(ports_policy.to_owned())),
            ("ports_allow_ephemeral", Some(self.ports_allow_ephemeral.to_string())),
            ("allowed_devices", self.allowed_devices.clone()),
            ("bounding_capabilities", Some(format!("{:#x}", self.bounding_capabilities))),
            ("allow_privilege_escalation", Some(self.allow_privilege_escalation.to_string())),
            ("seccomp_config_dir", path_list(self.seccomp_config_dir.as_slice())),
            ("seccomp_profile_name", self.seccomp_profile_name.clone()),
        ]
    }
}

fn ports_policy(text: &str) -> Result<PortPolicy, String> {
    match text {
        "enforce" => Ok(PortPolicy::Enforce),
        "protect" => Ok(PortPolicy::Protect),
        "observe" => Ok(PortPolicy::Observe),
        "off" => Ok(PortPolicy::Off),
        other => Err(format!("unknown policy `{other}`: use enforce, protect, observe or off")),
    }
}
