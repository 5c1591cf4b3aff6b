//! The agent's command-line flags. Names match Mesos where Mesos has the flag; underscores work too.

pub(crate) mod access;
mod disks;
mod images;
mod lending;
mod networks;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_access::{AclsFlag, ExecutorTokens, IdentityFlags, path_flag, plugin_socket};
use mezzo_agent_accounting::{CAPACITY, PortPolicy};
use mezzo_agent_containerizer::ExecutorSettings;
use mezzo_agent_containerizer::accounts::AccountsOptions;
use mezzo_agent_containerizer::gpus::{GpuOptions, Gpus};
use mezzo_agent_containerizer::isolators::{
    AllowedDevicesError, DEFAULT_CAPABILITIES, DEFAULT_ISOLATION, DEFAULT_PIDS_LIMIT,
    IsolationOptions, Profiles, allowed_devices, parse_capabilities,
};
use mezzo_agent_containerizer::sandbox::{LogLimits, PIECES_MAX, Retention, SandboxOptions};
use mezzo_agent_core::ReconfigurationPolicy;
use mezzo_discovery::ZooKeeperUrl;
use mezzo_http_server::{PEER_TIMEOUT_MIN, PageFlags, PageRules};
use mezzo_plugins::PluginFlag;
use mezzo_proto::v1;
use mezzo_types::{format_domain, format_duration, parse_domain, parse_duration};

use crate::dns::parse_resolver;
use crate::flags::access::AccessFlags;
use crate::flags::disks::DiskFlags;
use crate::flags::images::ImageFlags;
use crate::flags::lending::LendingFlags;
use crate::flags::networks::NetworkFlags;

/// Minimum of `--disk-watch-interval`; more frequent checks are not worth their cost.
const DISK_WATCH_MIN: Duration = Duration::from_millis(100);
/// Minimum of `--task-log-max-size`; smaller files would be rotated constantly.
const LOG_BYTES_MIN: u64 = 64 << 10;

/// Flags of `mezzo agent`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// Addresses of the masters; the agent finds the leader.
    ///
    /// HOST:PORT[,HOST:PORT...], zk://HOST:PORT,.../PATH, srv://NAME, or file:///PATH of a file that contains one of
    /// these. Without certificates or --insecure, the agent accepts a remote master from ZooKeeper only if the URL has
    /// the masters' password: zk://USER:PASSWORD@HOST:PORT,.../PATH.
    #[arg(long, env = "MEZZO_MASTER", default_value = "127.0.0.1:5050")]
    pub master: String,

    /// IP address to listen on.
    ///
    /// An address other than loopback requires authentication or --insecure, because the API exposes the files of
    /// tasks.
    #[arg(long, env = "MEZZO_IP", default_value = "127.0.0.1")]
    pub ip: IpAddr,

    /// IP address to report for the agent and for tasks on the host's network [default: --ip; for 0.0.0.0, the address
    /// from which this machine reaches the master]
    #[arg(long, alias = "advertise_ip", env = "MEZZO_ADVERTISE_IP", value_name = "IP")]
    pub advertise_ip: Option<IpAddr>,

    /// Port to listen on; 0 picks a free port and prints it.
    #[arg(long, env = "MEZZO_PORT", default_value_t = 5051)]
    pub port: u16,

    /// Host name that clients use to reach this agent [default: the IP address]
    #[arg(long, env = "MEZZO_HOSTNAME")]
    pub hostname: Option<String>,

    /// Directory for sandboxes and the agent's state; must survive a reboot.
    #[arg(
        long,
        alias = "work_dir",
        env = "MEZZO_WORK_DIR",
        default_value = "/var/lib/mezzo/agent"
    )]
    pub work_dir: PathBuf,

    /// Directory for sockets and exit status files; need not survive a reboot.
    #[arg(
        long,
        alias = "runtime_dir",
        env = "MEZZO_RUNTIME_DIR",
        default_value = "/run/mezzo/agent"
    )]
    pub runtime_dir: PathBuf,

    /// Resources to offer, for example `cpus:4;mem:8192;ports:[31000-32000]`.
    ///
    /// Also accepts JSON, or file:///PATH of a file in either format. Omitted cpus, mem, disk and ports are detected,
    /// as are gpus if `gpus` is in --isolation.
    #[arg(long, env = "MEZZO_RESOURCES", value_parser = text_or_file)]
    #[arg(help_heading = "Resources")]
    pub resources: Option<String>,

    /// Role for which resources are reserved if they name no role; `*` leaves them unreserved.
    #[arg(long, alias = "default_role", env = "MEZZO_DEFAULT_ROLE", default_value = "*")]
    #[arg(help_heading = "Resources")]
    pub default_role: String,

    /// Attributes that frameworks see in offers, for example `rack:a1;ssd:1`, or file:///PATH of a file with them.
    #[arg(long, env = "MEZZO_ATTRIBUTES", value_parser = text_or_file)]
    #[arg(help_heading = "Resources")]
    pub attributes: Option<String>,

    /// Fault domain of this machine, for example eu-1/eu-1a, or JSON as in Mesos. The master needs --domain too.
    #[arg(long, env = "MEZZO_DOMAIN", value_name = "REGION/ZONE", value_parser = parse_domain)]
    #[arg(help_heading = "Resources")]
    pub domain: Option<v1::DomainInfo>,

    /// Changes of flags allowed after the agent has joined the cluster.
    ///
    /// `equal` allows no change. `additive` allows adding resources, attributes and a domain, and increasing existing
    /// resources. Detected resources, and the resources and attributes of plugins, may always change.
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

    /// Do not answer DNS queries; tasks then use the host's resolvers directly.
    #[arg(long, env = "MEZZO_NO_DNS")]
    #[arg(help_heading = "DNS")]
    pub no_dns: bool,

    /// Comma-separated DNS servers for names outside `.mesos` [default: those in /etc/resolv.conf].
    #[arg(long, env = "MEZZO_DNS_RESOLVERS", value_name = "IP[:PORT],…", value_delimiter = ',', value_parser = parse_resolver)]
    #[arg(help_heading = "DNS")]
    pub dns_resolvers: Vec<SocketAddr>,

    /// Comma-separated isolators to apply to every container.
    #[arg(long, env = "MEZZO_ISOLATION", default_value = DEFAULT_ISOLATION)]
    #[arg(help_heading = "Isolation")]
    pub isolation: String,

    /// Parent cgroup of all containers, in every hierarchy.
    #[arg(long, alias = "cgroups_root", env = "MEZZO_CGROUPS_ROOT", default_value = "mezzo")]
    #[arg(help_heading = "Isolation")]
    pub cgroups_root: String,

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

    /// Comma-separated directories with CDI specifications, which list the driver files for tasks with GPUs and an image.
    #[arg(long, env = "MEZZO_CDI_SPEC_DIRS", value_name = "DIR,…", value_delimiter = ',')]
    #[arg(default_value = "/etc/cdi,/var/run/cdi", help_heading = "Resources")]
    pub cdi_spec_dirs: Vec<PathBuf>,

    /// Path of the NVIDIA Management Library, used to detect GPUs if `gpus` is in --isolation [default:
    /// libnvidia-ml.so.1 in the library search path]
    #[arg(long, alias = "nvml_library", env = "MEZZO_NVML_LIBRARY", value_name = "PATH")]
    #[arg(help_heading = "Resources")]
    pub nvml_library: Option<PathBuf>,

    /// Limit each task to the CPU time that it requested, even on an idle machine. A task's own CPU limit takes
    /// precedence; `mezzo run` without --cpus sets that limit to unlimited.
    #[arg(long, alias = "cgroups_enable_cfs", env = "MEZZO_CGROUPS_ENABLE_CFS", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub cgroups_enable_cfs: bool,

    /// Maximum number of processes and threads per container; 0 for no limit.
    #[arg(long, alias = "pids_limit", env = "MEZZO_PIDS_LIMIT", default_value_t = DEFAULT_PIDS_LIMIT)]
    #[arg(help_heading = "Isolation")]
    pub pids_limit: u64,

    /// Policy for tasks that bind a port outside their resources.
    ///
    /// `enforce` fails the bind with EPERM, `observe` only counts and logs it, and `off` ignores it.
    #[arg(long, env = "MEZZO_PORTS_POLICY", default_value = "observe", value_name = "enforce|observe|off", value_parser = ports_policy)]
    #[arg(help_heading = "Isolation")]
    pub ports_policy: PortPolicy,

    /// Allow tasks to bind ephemeral ports (port 0).
    #[arg(long, env = "MEZZO_PORTS_ALLOW_EPHEMERAL", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub ports_allow_ephemeral: bool,

    /// Additional devices that every task may use.
    ///
    /// A comma-separated list of PATH or PATH:ACCESS, where ACCESS combines r, w and m; or JSON as in Mesos. null,
    /// zero, full, random, urandom, tty, ptmx and pseudo-terminals are always allowed.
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
    /// Limits tasks that run as root, and setuid programs. A comma-separated list of names such as NET_ADMIN, or ALL,
    /// or JSON as in Mesos. Requires `confinement` in --isolation.
    #[arg(long, alias = "bounding_capabilities", env = "MEZZO_BOUNDING_CAPABILITIES", default_value = DEFAULT_CAPABILITIES, hide_default_value = true, value_name = "NAME,…", value_parser = parse_capabilities)]
    #[arg(help_heading = "Isolation")]
    pub bounding_capabilities: u64,

    /// Allow non-root tasks to gain privileges through programs such as `sudo`.
    ///
    /// By default such programs run as the task's user. Applies if `confinement` is in --isolation.
    #[arg(long, env = "MEZZO_ALLOW_PRIVILEGE_ESCALATION", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub allow_privilege_escalation: bool,

    /// Directory of seccomp profiles, in Docker's format, that tasks can select. Requires `seccomp` in --isolation.
    #[arg(
        long,
        alias = "seccomp_config_dir",
        env = "MEZZO_SECCOMP_CONFIG_DIR",
        value_name = "DIRECTORY"
    )]
    #[arg(help_heading = "Isolation")]
    pub seccomp_config_dir: Option<PathBuf>,

    /// Seccomp profile for tasks that do not select a profile: a file name in --seccomp-config-dir [default: a built-in
    /// profile that denies rarely needed system calls]
    #[arg(
        long,
        alias = "seccomp_profile_name",
        env = "MEZZO_SECCOMP_PROFILE_NAME",
        value_name = "NAME"
    )]
    #[arg(help_heading = "Isolation")]
    pub seccomp_profile_name: Option<String>,

    /// Use eBPF for task accounting and for port and device control; `auto` enables it if the machine supports it.
    #[arg(long, env = "MEZZO_EBPF", default_value = "auto", value_name = "auto|off", value_parser = ebpf, action = clap::ArgAction::Set)]
    #[arg(help_heading = "eBPF")]
    pub ebpf: bool,

    /// Maximum number of containers that eBPF tracks; further launches fail. Unused capacity takes no memory.
    #[arg(long, env = "MEZZO_EBPF_CAPACITY", default_value_t = CAPACITY, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    #[arg(help_heading = "eBPF")]
    pub ebpf_capacity: u32,

    /// Mount point of the BPF file system, which keeps programs and maps across agent restarts; mounted if necessary.
    #[arg(long, env = "MEZZO_BPFFS", default_value = "/sys/fs/bpf")]
    #[arg(help_heading = "eBPF")]
    pub bpffs: PathBuf,

    /// Record histograms of the time that tasks wait for a CPU. Costs about 100 ns per context switch.
    #[arg(long, env = "MEZZO_RUN_QUEUE_HISTOGRAM", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "eBPF")]
    pub run_queue_histogram: bool,

    /// Maximum time to keep the sandbox of an ended task, for example `1weeks` or `12hrs`.
    ///
    /// Sandboxes are removed sooner as the disk fills: at an age of gc-delay * max(0, 1 - gc-disk-headroom - disk
    /// usage).
    #[arg(long, alias = "gc_delay", env = "MEZZO_GC_DELAY", default_value = "1weeks", value_parser = parse_duration)]
    #[arg(help_heading = "Sandboxes and logs")]
    pub gc_delay: Duration,

    /// Fraction of the work directory's disk, from 0 to 1, to keep free by removing the sandboxes of ended tasks.
    #[arg(long, alias = "gc_disk_headroom", env = "MEZZO_GC_DISK_HEADROOM", default_value_t = 0.1, value_parser = parse_fraction)]
    #[arg(help_heading = "Sandboxes and logs")]
    pub gc_disk_headroom: f64,

    /// Interval between disk usage checks.
    #[arg(long, alias = "disk_watch_interval", env = "MEZZO_DISK_WATCH_INTERVAL", default_value = "1mins", value_parser = parse_interval)]
    #[arg(help_heading = "Sandboxes and logs")]
    pub disk_watch_interval: Duration,

    /// Size at which a task's stdout or stderr is rotated; at least 64KB. Units are B, KB, MB and GB (powers of 1024).
    #[arg(long, alias = "task_log_max_size", env = "MEZZO_TASK_LOG_MAX_SIZE", default_value = "100MB", value_parser = parse_log_bytes)]
    #[arg(help_heading = "Sandboxes and logs")]
    pub task_log_max_size: u64,

    /// Number of rotated files to keep for each stdout and stderr; stdout.1 is the newest.
    #[arg(long, alias = "task_log_files", env = "MEZZO_TASK_LOG_FILES", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=i64::from(PIECES_MAX)))]
    #[arg(help_heading = "Sandboxes and logs")]
    pub task_log_files: u32,

    /// Time allowed for an executor to subscribe, counted from the launch request.
    #[arg(long, alias = "executor_registration_timeout", env = "MEZZO_EXECUTOR_REGISTRATION_TIMEOUT", default_value = "1mins", value_parser = parse_duration)]
    #[arg(help_heading = "Executors")]
    pub executor_registration_timeout: Duration,

    /// Time allowed for an executor to resubscribe after an agent restart; at most 15secs.
    #[arg(long, alias = "executor_reregistration_timeout", env = "MEZZO_EXECUTOR_REREGISTRATION_TIMEOUT", default_value = "2secs", value_parser = reregistration_timeout)]
    #[arg(help_heading = "Executors")]
    pub executor_reregistration_timeout: Duration,

    /// Time allowed for an executor to exit after a shutdown request, unless its framework sets a grace period.
    #[arg(long, alias = "executor_shutdown_grace_period", env = "MEZZO_EXECUTOR_SHUTDOWN_GRACE_PERIOD", default_value = "5secs", value_parser = parse_duration)]
    #[arg(help_heading = "Executors")]
    pub executor_shutdown_grace_period: Duration,

    /// Time that executors should wait for a disconnected agent before they exit; passed in their environment.
    #[arg(long, alias = "recovery_timeout", env = "MEZZO_RECOVERY_TIMEOUT", default_value = "15mins", value_parser = parse_duration)]
    #[arg(help_heading = "Executors")]
    pub recovery_timeout: Duration,

    /// Environment variables for every executor: a JSON object of strings, or the path of a file with that object.
    #[arg(long, alias = "executor_environment_variables", env = "MEZZO_EXECUTOR_ENVIRONMENT_VARIABLES", value_name = "JSON|PATH", value_parser = environment_variables)]
    #[arg(help_heading = "Executors")]
    pub executor_environment_variables: Option<Variables>,

    /// Close a connection if the peer does not respond or read for this long; at least 1secs.
    #[arg(long, alias = "peer_timeout", env = "MEZZO_PEER_TIMEOUT", default_value = "2mins", value_parser = peer_timeout)]
    pub peer_timeout: Duration,

    /// Path of `mezzo-launcher` [default: in the directory of this program]
    #[arg(long, env = "MEZZO_LAUNCHER")]
    pub launcher: Option<PathBuf>,

    /// Plugin that adds an isolator or hooks; may be repeated up to eight times.
    ///
    /// Options follow after commas: timeout=DURATION (default 2s, at most 60s) and on-failure=fail|ignore (default fail).
    /// Tasks cannot see the socket's directory.
    #[arg(
        long = "plugin",
        env = "MEZZO_PLUGIN",
        value_name = "NAME=unix:///PATH",
        value_delimiter = ';'
    )]
    #[arg(help_heading = "Isolation")]
    pub plugins: Vec<PluginFlag>,

    #[command(flatten)]
    pub disks: DiskFlags,

    #[command(flatten)]
    pub lending: LendingFlags,

    #[command(flatten)]
    pub images: ImageFlags,

    #[command(flatten)]
    pub networks: NetworkFlags,

    #[command(flatten)]
    pub pages: PageFlags,

    /// Allow listening on an address other than loopback without authentication, and trust any master that ZooKeeper
    /// lists.
    #[arg(long, env = "MEZZO_INSECURE")]
    #[arg(help_heading = "Security")]
    pub insecure: bool,

    /// Serve only root and the user of this process. Set by `mezzo dev` when it runs without root.
    #[arg(skip)]
    pub single_user: bool,

    /// Do not register with a master, and kill the standalone containers. Set by `mezzo cluster reset`.
    #[arg(skip)]
    pub is_resetting: bool,

    /// User that runs the master on this machine, if not root.
    ///
    /// Without certificates the agent trusts a local master only if it runs as root or as this user. No task may run as
    /// this user.
    #[arg(long, alias = "master_user", env = "MEZZO_MASTER_USER", value_name = "USER", value_parser = local_user)]
    #[arg(help_heading = "Security")]
    pub master_user: Option<LocalUser>,

    /// Certificates and credentials with which the agent and the masters authenticate each other.
    #[arg(skip)]
    pub identity: IdentityFlags,

    #[command(flatten)]
    pub access: AccessFlags,

    /// Source of the secrets that tasks reference: a directory, or unix:///SOCKET of a secret resolver.
    ///
    /// In the directory, `all/` holds the secrets for every task and `roles/ROLE/` the secrets of one role. A secret is
    /// a file, or a directory with one file per key.
    #[arg(long, env = "MEZZO_SECRETS", value_name = "DIRECTORY", value_parser = path_flag)]
    #[arg(help_heading = "Security")]
    pub secrets: Option<PathBuf>,
}

/// A user of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalUser {
    pub name: String,
    pub uid: u32,
}

/// Parses a user name or a numeric user id.
fn local_user(text: &str) -> Result<LocalUser, String> {
    let found = nix::unistd::User::from_name(text)
        .map_err(|errno| format!("could not look up user '{text}': {errno}"))?;
    let uid = match found {
        Some(user) => user.uid.as_raw(),
        None => text.parse().map_err(|_| {
            format!(
                "user '{text}' does not exist on this machine; name the user that runs the master"
            )
        })?,
    };
    Ok(LocalUser { name: text.to_owned(), uid })
}

/// Environment variables as name-value pairs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variables(pub Vec<(String, String)>);

impl Variables {
    fn to_json(&self) -> String {
        let to_entry = |(name, value): &(String, String)| (name.clone(), value.clone().into());
        serde_json::Value::Object(self.0.iter().map(to_entry).collect()).to_string()
    }
}

/// Reads the value of a flag, from a file if it begins with `file://`, as Mesos does.
fn text_or_file(text: &str) -> Result<String, String> {
    match text.strip_prefix("file://") {
        None => Ok(text.to_owned()),
        Some(path) => std::fs::read_to_string(path)
            .map(|content| content.trim().to_owned())
            .map_err(|error| format!("could not read {path}: {error}")),
    }
}

/// Parses a JSON object of strings. Text that does not begin with `{` is the path of a file.
fn environment_variables(text: &str) -> Result<Variables, String> {
    let json = match text.trim_start().starts_with('{') {
        true => text.to_owned(),
        false => {
            let path = text.strip_prefix("file://").unwrap_or(text);
            std::fs::read_to_string(path)
                .map_err(|error| format!("could not read {path}: {error}"))?
        }
    };
    let object: std::collections::BTreeMap<String, serde_json::Value> =
        serde_json::from_str(&json).map_err(|error| format!("not a JSON object: {error}"))?;
    let variable = |(name, value): (String, serde_json::Value)| match value {
        serde_json::Value::String(value) if !name.is_empty() && !name.contains(['=', '\0']) => {
            Ok((name, value))
        }
        serde_json::Value::String(_) => Err(format!(
            "invalid variable name '{name}': must not be empty or contain '=' or a zero byte"
        )),
        value => {
            Err(format!("the value of '{name}' is {value}; it must be a string, such as \"1\""))
        }
    };
    Ok(Variables(object.into_iter().map(variable).collect::<Result<_, _>>()?))
}

/// Maximum of `--executor-reregistration-timeout`, the same as in Mesos. A longer timeout would delay the final status
/// of tasks whose executors are gone.
const REREGISTRATION_MAX: Duration = Duration::from_secs(15);

fn reregistration_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text).map_err(|error| error.to_string())?;
    if timeout > REREGISTRATION_MAX {
        return Err(format!(
            "the timeout must be at most {}, but is {text}",
            format_duration(REREGISTRATION_MAX)
        ));
    }
    Ok(timeout)
}

fn reconfiguration_policy(text: &str) -> Result<ReconfigurationPolicy, String> {
    match text {
        "equal" => Ok(ReconfigurationPolicy::Equal),
        "additive" => Ok(ReconfigurationPolicy::Additive),
        other => Err(format!("unknown policy `{other}`: use equal or additive")),
    }
}

fn ports_policy(text: &str) -> Result<PortPolicy, String> {
    match text {
        "enforce" => Ok(PortPolicy::Enforce),
        "observe" => Ok(PortPolicy::Observe),
        "off" => Ok(PortPolicy::Off),
        other => Err(format!("unknown policy `{other}`: use enforce, observe or off")),
    }
}

fn ebpf(text: &str) -> Result<bool, String> {
    match text {
        "auto" => Ok(true),
        "off" => Ok(false),
        other => Err(format!("unknown mode `{other}`: use auto or off")),
    }
}

fn path_list(paths: &[PathBuf]) -> Option<String> {
    let texts = Vec::from_iter(paths.iter().map(|path| path.to_string_lossy()));
    (!texts.is_empty()).then(|| texts.join(","))
}

impl Flags {
    pub(crate) fn isolation_options(
        &self,
        gpus: Gpus,
    ) -> Result<IsolationOptions, AllowedDevicesError> {
        Ok(IsolationOptions {
            hard_cpu: self.cgroups_enable_cfs,
            pids_limit: (self.pids_limit > 0).then_some(self.pids_limit),
            ports_policy: self.ports_policy,
            ports_ephemeral: self.ports_allow_ephemeral,
            allowed_devices: allowed_devices(self.allowed_devices.as_deref().unwrap_or_default())?,
            gpus,
            cdi_spec_dirs: self.cdi_spec_dirs.clone(),
            capabilities: self.bounding_capabilities,
            allow_privilege_escalation: self.allow_privilege_escalation,
            profiles: Profiles {
                directory: self.seccomp_config_dir.clone(),
                default: self.seccomp_profile_name.clone(),
            },
            additional: Vec::new(),
        })
    }

    /// Returns the rules for accepting or rejecting requests that a browser sends to the agent on behalf of a web page.
    pub(crate) fn page_rules(&self) -> PageRules {
        self.pages.rules(self.ip, self.hostname.as_deref())
    }

    /// Reads the `--master` file, and returns its path if the file contains a ZooKeeper password.
    pub(crate) fn master_password_file(&self) -> Option<PathBuf> {
        ZooKeeperUrl::from_flag(&self.master).ok()?.password_file(&self.master)
    }

    /// Returns the paths of keys, credentials and secrets, which must be hidden from tasks.
    pub(crate) fn secret_paths(&self, master_password_file: Option<PathBuf>) -> Vec<PathBuf> {
        let IdentityFlags { credential, token, tls_key, .. } = &self.identity;
        let AccessFlags { http_credentials, jwt_keys, jwt_secret_key, .. } = &self.access;
        let secret_flags =
            [credential, token, tls_key, http_credentials, jwt_keys, jwt_secret_key, &self.secrets];
        let paths = secret_flags.into_iter().chain([&self.images.docker_config]).flatten().cloned();
        let authorizer = match &self.access.acls {
            Some(AclsFlag::Authorizer(socket)) => Some(socket.clone()),
            _ => None,
        };
        // For a plugin's socket, hide the whole parent directory from tasks. If only the socket were hidden, tasks
        // would see the new socket when the plugin recreates it.
        let socket_directory =
            |socket: PathBuf| socket.parent().map(Path::to_owned).unwrap_or_default();
        let paths = paths
            .map(|path| plugin_socket(&path).map_or(path, socket_directory))
            .chain(authorizer.map(socket_directory))
            .chain(self.plugins.iter().map(|plugin| socket_directory(plugin.socket.clone())))
            // A `--master` file without a password stays visible, because tasks may use it to find the masters.
            .chain(master_password_file);
        paths.filter_map(|path| std::path::absolute(path).ok()).collect()
    }

    pub(crate) fn executor_settings(&self, tokens: Option<ExecutorTokens>) -> ExecutorSettings {
        let variables = self.executor_environment_variables.clone().unwrap_or_default().0;
        ExecutorSettings {
            variables,
            shutdown_grace: self.executor_shutdown_grace_period,
            recovery_timeout: self.recovery_timeout,
            backoff_max: self.executor_reregistration_timeout,
            // An agent that listens on all addresses does not know which address to advertise.
            ip: (!self.ip.is_unspecified()).then_some(self.ip),
            tokens,
            allow_v0: self.access.allow_v0,
        }
    }

    /// Returns the eBPF options. `port` is the port on which the agent listens.
    pub(crate) fn accounts_options(&self, port: u16, offered_ports: Vec<u16>) -> AccountsOptions {
        AccountsOptions {
            enabled: self.ebpf,
            bpffs: self.bpffs.clone(),
            delays: self.run_queue_histogram,
            capacity: self.ebpf_capacity,
            agent_port: Some(port),
            offered_ports,
        }
    }

    pub(crate) fn sandbox_options(&self) -> SandboxOptions {
        SandboxOptions {
            retention: Retention { delay: self.gc_delay, headroom: self.gc_disk_headroom },
            disk_watch_interval: self.disk_watch_interval,
            logs: LogLimits { max_bytes: self.task_log_max_size, pieces: self.task_log_files },
        }
    }

    pub(crate) fn gpu_options(&self) -> GpuOptions {
        GpuOptions { devices: self.gpu_devices.clone(), nvml_library: self.nvml_library.clone() }
    }

    /// Returns the flags that are set, for GET_FLAGS. `master` is the redacted value of `--master`.
    pub(crate) fn flag_values(&self, master: &str) -> Vec<v1::Flag> {
        let policy = match self.reconfiguration_policy {
            ReconfigurationPolicy::Equal => "equal",
            ReconfigurationPolicy::Additive => "additive",
        };
        let ports_policy = match self.ports_policy {
            PortPolicy::Enforce => "enforce",
            PortPolicy::Observe => "observe",
            PortPolicy::Off => "off",
        };
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let resolvers = Vec::from_iter(self.dns_resolvers.iter().map(ToString::to_string));
        let plugins = Vec::from_iter(self.plugins.iter().map(ToString::to_string));
        let values = [
            ("master", Some(master.to_owned())),
            ("master_user", self.master_user.as_ref().map(|user| user.name.clone())),
            ("ip", Some(self.ip.to_string())),
            ("port", Some(self.port.to_string())),
            ("advertise_ip", self.advertise_ip.map(|ip| ip.to_string())),
            ("hostname", self.hostname.clone()),
            ("no_dns", self.no_dns.then(|| "true".to_owned())),
            ("dns_resolvers", (!resolvers.is_empty()).then(|| resolvers.join(","))),
            ("work_dir", Some(self.work_dir.display().to_string())),
            ("runtime_dir", Some(self.runtime_dir.display().to_string())),
            ("resources", self.resources.clone()),
            ("default_role", Some(self.default_role.clone())),
            ("attributes", self.attributes.clone()),
            ("domain", self.domain.as_ref().map(format_domain)),
            ("reconfiguration_policy", Some(policy.to_owned())),
            ("isolation", Some(self.isolation.clone())),
            ("gpu_devices", path_list(&self.gpu_devices)),
            ("cdi_spec_dirs", path_list(&self.cdi_spec_dirs)),
            ("nvml_library", path(&self.nvml_library)),
            ("cgroups_root", Some(self.cgroups_root.clone())),
            ("cgroups_enable_cfs", Some(self.cgroups_enable_cfs.to_string())),
            ("pids_limit", Some(self.pids_limit.to_string())),
            ("ports_policy", Some(ports_policy.to_owned())),
            ("ports_allow_ephemeral", Some(self.ports_allow_ephemeral.to_string())),
            ("allowed_devices", self.allowed_devices.clone()),
            ("bounding_capabilities", Some(format!("{:#x}", self.bounding_capabilities))),
            ("allow_privilege_escalation", Some(self.allow_privilege_escalation.to_string())),
            ("seccomp_config_dir", path(&self.seccomp_config_dir)),
            ("seccomp_profile_name", self.seccomp_profile_name.clone()),
            ("secrets", path(&self.secrets)),
            ("ebpf", Some(if self.ebpf { "auto" } else { "off" }.to_owned())),
            ("ebpf_capacity", Some(self.ebpf_capacity.to_string())),
            ("bpffs", Some(self.bpffs.display().to_string())),
            ("run_queue_histogram", Some(self.run_queue_histogram.to_string())),
            ("gc_delay", Some(format_duration(self.gc_delay))),
            ("gc_disk_headroom", Some(self.gc_disk_headroom.to_string())),
            ("disk_watch_interval", Some(format_duration(self.disk_watch_interval))),
            ("task_log_max_size", Some(format!("{}B", self.task_log_max_size))),
            ("task_log_files", Some(self.task_log_files.to_string())),
            (
                "executor_registration_timeout",
                Some(format_duration(self.executor_registration_timeout)),
            ),
            (
                "executor_reregistration_timeout",
                Some(format_duration(self.executor_reregistration_timeout)),
            ),
            (
                "executor_shutdown_grace_period",
                Some(format_duration(self.executor_shutdown_grace_period)),
            ),
            ("recovery_timeout", Some(format_duration(self.recovery_timeout))),
            (
                "executor_environment_variables",
                self.executor_environment_variables.as_ref().map(Variables::to_json),
            ),
            ("peer_timeout", Some(format_duration(self.peer_timeout))),
            ("launcher", self.launcher.as_ref().map(|path| path.display().to_string())),
            ("insecure", Some(self.insecure.to_string())),
        ];
        let flag = |(name, value): (&str, Option<String>)| {
            value.map(|value| v1::Flag { name: name.to_owned(), value: Some(value) })
        };
        let more_values = self.identity.flag_values().chain(self.pages.flag_values());
        let more_values = more_values.map(|(name, value)| (name, Some(value)));
        values
            .into_iter()
            .chain([("plugin", (!plugins.is_empty()).then(|| plugins.join(";")))])
            .chain(self.disks.flag_values())
            .chain(self.lending.flag_values())
            .chain(self.images.flag_values())
            .chain(self.networks.flag_values())
            .chain(more_values)
            .chain(self.access.flag_values())
            .filter_map(flag)
            .collect()
    }
}

fn parse_fraction(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(fraction) if (0.0..=1.0).contains(&fraction) => Ok(fraction),
        _ => Err("must be a number from 0 to 1, such as 0.1".to_owned()),
    }
}

fn peer_timeout(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(timeout) if timeout < PEER_TIMEOUT_MIN => {
            Err(format!("the timeout must be at least {}", format_duration(PEER_TIMEOUT_MIN)))
        }
        Ok(timeout) => Ok(timeout),
        Err(error) => Err(error.to_string()),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(interval) if interval < DISK_WATCH_MIN => {
            Err(format!("the interval must be at least {}", format_duration(DISK_WATCH_MIN)))
        }
        Ok(interval) => Ok(interval),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a size in Mesos' notation: `512KB`, `1.5GB`.
fn parse_bytes(text: &str) -> Result<u64, String> {
    let unit_start = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let factor = match unit {
        "B" => 1u64,
        "KB" => 1 << 10,
        "MB" => 1 << 20,
        "GB" => 1 << 30,
        _ => return Err("must be a number followed by B, KB, MB or GB, such as 100MB".to_owned()),
    };
    let number: f64 = number.trim().parse().map_err(|_| format!("'{number}' is not a number"))?;
    if number < 0.0 {
        return Err("must not be negative".to_owned());
    }
    // The cast saturates, which is fine: no disk is that large.
    Ok((number * factor as f64) as u64)
}

fn parse_log_bytes(text: &str) -> Result<u64, String> {
    match parse_bytes(text)? {
        bytes if bytes < LOG_BYTES_MIN => {
            Err(format!("the log size must be at least {}KB", LOG_BYTES_MIN >> 10))
        }
        bytes => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        flags: Flags,
    }

    #[test]
    fn finds_local_users_by_name_and_number() {
        let root = LocalUser { name: "root".to_owned(), uid: 0 };
        assert_eq!(local_user("root"), Ok(root));
        assert_eq!(local_user("4000000").map(|user| user.uid), Ok(4_000_000));
        assert!(local_user("no-such-user").expect_err("unknown").contains("does not exist"));
    }

    #[test]
    fn hides_master_file_only_if_it_has_password() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let master = format!("--master=file://{}", file.path().display());
        let CommandLine { flags } = clap::Parser::parse_from(["agent", master.as_str()]);
        let is_hidden = |content: &str| {
            std::fs::write(file.path(), content).expect("the file should be written");
            flags.secret_paths(flags.master_password_file()).iter().any(|path| path == file.path())
        };
        assert!(is_hidden("zk://me:pw@a/m\n"));
        assert!(!is_hidden("zk://a/m"));
        assert!(!is_hidden("a:5050"));
    }

    #[test]
    fn reads_values_from_files() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "cpus:2;mem:64\n").expect("the file should be written");
        let parse = |value: &str| {
            let line = [
                "agent".to_owned(),
                format!("--resources={value}"),
                format!("--attributes={value}"),
            ];
            <CommandLine as clap::Parser>::try_parse_from(line).map(|line| line.flags)
        };
        let flags = parse(&format!("file://{}", file.path().display())).expect("reads the file");
        assert_eq!(flags.resources.as_deref(), Some("cpus:2;mem:64"));
        assert_eq!(flags.attributes, flags.resources);
        let error = parse("file:///nowhere").expect_err("there is no such file").to_string();
        assert!(error.contains("could not read /nowhere"), "{error}");
    }

    #[test]
    fn validates_sizes_fractions_durations_and_variables() {
        assert_eq!(parse_log_bytes("100MB"), Ok(100 << 20));
        assert_eq!(parse_log_bytes("0.5GB"), Ok(512 << 20));
        assert_eq!(parse_log_bytes("65536B"), Ok(65536));
        let variables = |text| environment_variables(text).map(|parsed| parsed.0);
        let pairs = variables(r#"{"A": "1", "B": ""}"#).unwrap();
        assert_eq!(pairs, [("A".to_owned(), "1".to_owned()), ("B".to_owned(), String::new())]);
        for (bad, reason) in
            [(r#"{"A": 1}"#, "must be a string"), ("{", "JSON"), ("/nowhere", "read")]
        {
            assert!(variables(bad).unwrap_err().contains(reason), "{bad}");
        }
        assert!(reregistration_timeout("16secs").unwrap_err().contains("15secs"));
        for bad in ["", "5", "MB", "-1MB", "1TB", "1KB", "nanGB"] {
            parse_log_bytes(bad).expect_err(bad);
        }
        assert_eq!(parse_fraction("0.25"), Ok(0.25));
        for bad in ["", "1.1", "-0.1", "NaN", "10%"] {
            parse_fraction(bad).expect_err(bad);
        }
        assert_eq!(parse_interval("1mins"), Ok(Duration::from_secs(60)));
        assert!(parse_interval("1ns").is_err() && parse_interval("60").is_err());
        assert_eq!(peer_timeout("1secs"), Ok(Duration::from_secs(1)));
        assert!(peer_timeout("999ms").is_err() && peer_timeout("").is_err());
    }
}
