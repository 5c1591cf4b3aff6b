//! The agent's command-line flags. Names match Mesos where Mesos has the flag; underscores work
//! too.
//!
//! `master/src/flags.rs` lists the steps to add a flag.

pub(crate) mod access;
mod disks;
mod ebpf;
mod executors;
mod images;
mod isolation;
mod lending;
pub(crate) mod log_sink;
mod machine;
mod networks;
mod parsers;
mod sandboxes;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_access::{AclsFlag, IdentityFlags, path_flag, plugin_socket};
use mezzo_discovery::ZooKeeperUrl;
use mezzo_http_server::{PEER_TIMEOUT_MIN, PageFlags, PageRules};
use mezzo_plugins::PluginFlag;
use mezzo_proto::v1;
use mezzo_types::format_duration;

use crate::flags::access::AccessFlags;
use crate::flags::disks::DiskFlags;
use crate::flags::ebpf::EbpfFlags;
use crate::flags::executors::ExecutorFlags;
use crate::flags::images::ImageFlags;
use crate::flags::isolation::IsolationFlags;
use crate::flags::lending::LendingFlags;
use crate::flags::log_sink::LogSinkFlags;
use crate::flags::machine::MachineFlags;
use crate::flags::networks::NetworkFlags;
use crate::flags::parsers::{LocalUser, duration_at_least, local_user, parse_resolver};
use crate::flags::sandboxes::SandboxFlags;

/// Minimum of the intervals at which the agent checks its disks; more frequent checks are not worth
/// their cost.
const DISK_WATCH_MIN: Duration = Duration::from_millis(100);

/// Flags of `mezzo agent`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// Addresses of the masters; the agent finds the leader.
    ///
    /// HOST:PORT[,HOST:PORT...], zk://HOST:PORT,.../PATH, srv://NAME, or file:///PATH of a file
    /// that contains one of these. Without certificates or --insecure, the agent accepts a remote
    /// master from ZooKeeper only if the URL has the masters' password:
    /// zk://USER:PASSWORD@HOST:PORT,.../PATH.
    #[arg(long, env = "MEZZO_MASTER", default_value = "127.0.0.1:5050")]
    pub master: String,

    /// IP address to listen on.
    ///
    /// An address other than loopback requires authentication or --insecure, because the API
    /// exposes the files of tasks.
    #[arg(long, env = "MEZZO_IP", default_value = "127.0.0.1")]
    pub ip: IpAddr,

    /// IP address to report for the agent and for tasks on the host's network [default: --ip; for
    /// 0.0.0.0, the address from which this machine reaches the master]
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

    #[command(flatten)]
    pub machine: MachineFlags,

    /// Do not answer DNS queries; tasks then use the host's resolvers directly.
    #[arg(long, env = "MEZZO_NO_DNS")]
    #[arg(help_heading = "DNS")]
    pub no_dns: bool,

    /// Comma-separated DNS servers for names outside `.mesos` [default: those in /etc/resolv.conf].
    #[arg(long, env = "MEZZO_DNS_RESOLVERS", value_name = "IP[:PORT],…", value_delimiter = ',', value_parser = parse_resolver)]
    #[arg(help_heading = "DNS")]
    pub dns_resolvers: Vec<SocketAddr>,

    #[command(flatten)]
    pub isolation: IsolationFlags,

    #[command(flatten)]
    pub ebpf: EbpfFlags,

    #[command(flatten)]
    pub sandboxes: SandboxFlags,

    #[command(flatten)]
    pub log_sink: LogSinkFlags,

    #[command(flatten)]
    pub executors: ExecutorFlags,

    /// Close a connection if the peer does not respond or read for this long; at least 1secs.
    #[arg(long, alias = "peer_timeout", env = "MEZZO_PEER_TIMEOUT", default_value = "2mins", value_parser = duration_at_least(PEER_TIMEOUT_MIN))]
    #[arg(value_name = "TIME")]
    pub peer_timeout: Duration,

    /// Path of `mezzo-launcher` [default: in the directory of this program]
    #[arg(long, env = "MEZZO_LAUNCHER")]
    pub launcher: Option<PathBuf>,

    /// Plugin that adds an isolator or hooks; may be repeated up to eight times.
    ///
    /// Options follow after commas: timeout=DURATION (default 2s, at most 60s) and
    /// on-failure=fail|ignore (default fail). Tasks cannot see the socket's directory.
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

    /// Allow listening on an address other than loopback without authentication, and trust any
    /// master that ZooKeeper lists.
    #[arg(long, env = "MEZZO_INSECURE")]
    #[arg(help_heading = "Security")]
    pub insecure: bool,

    /// The only users to serve. Set by `mezzo dev`.
    #[arg(skip)]
    pub owners: Option<mezzo_access::Owners>,

    /// Let tasks bind each other's ports without a warning, unless the policy is `enforce`. Set by
    /// `mezzo dev`, which has one tenant and offers everyday ports such as 8000.
    #[arg(skip)]
    pub shares_ports: bool,

    /// Do not register with a master, kill the standalone containers, and leave external volumes
    /// mounted. Set by `mezzo cluster reset`.
    #[arg(skip)]
    pub is_resetting: bool,

    /// User that runs the master on this machine, if not root.
    ///
    /// Without certificates the agent trusts a local master only if it runs as root or as this
    /// user. No task may run as this user.
    #[arg(long, alias = "master_user", env = "MEZZO_MASTER_USER", value_name = "USER", value_parser = local_user)]
    #[arg(help_heading = "Security")]
    pub master_user: Option<LocalUser>,

    /// Certificates and credentials with which the agent and the masters authenticate each other.
    #[arg(skip)]
    pub identity: IdentityFlags,

    #[command(flatten)]
    pub access: AccessFlags,

    /// Source of the secrets that the masters do not store: a directory, or unix:///SOCKET of a
    /// secret resolver.
    ///
    /// In the directory, `all/` holds the secrets for every task and `roles/ROLE/` the secrets of
    /// one role. A secret is a file, or a directory with one file per key.
    #[arg(long, env = "MEZZO_SECRETS", value_name = "DIRECTORY", value_parser = path_flag)]
    #[arg(help_heading = "Security")]
    pub secrets: Option<PathBuf>,
}

fn path_list(paths: &[PathBuf]) -> Option<String> {
    let texts = Vec::from_iter(paths.iter().map(|path| path.to_string_lossy()));
    (!texts.is_empty()).then(|| texts.join(","))
}

impl Flags {
    /// Returns the rules for accepting or rejecting requests that a browser sends to the agent on
    /// behalf of a web page.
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

        // For a plugin's socket, hide the whole parent directory from tasks. If only the socket
        // were hidden, tasks would see the new socket when the plugin recreates it.
        let socket_directory =
            |socket: PathBuf| socket.parent().map(Path::to_owned).unwrap_or_default();
        let paths = paths
            .map(|path| plugin_socket(&path).map_or(path, socket_directory))
            .chain(self.log_sink.log_sink_identity.clone())
            .chain(authorizer.map(socket_directory))
            .chain(self.plugins.iter().map(|plugin| socket_directory(plugin.socket.clone())))
            // A `--master` file without a password stays visible, because tasks may use it to find
            // the masters.
            .chain(master_password_file);
        paths.filter_map(|path| std::path::absolute(path).ok()).collect()
    }

    /// Returns the flags that are set, for GET_FLAGS. `master` is the redacted value of `--master`.
    pub(crate) fn flag_values(&self, master: &str) -> Vec<v1::Flag> {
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
            ("secrets", path_list(self.secrets.as_slice())),
            ("peer_timeout", Some(format_duration(self.peer_timeout))),
            ("launcher", path_list(self.launcher.as_slice())),
            ("insecure", Some(self.insecure.to_string())),
            ("plugin", (!plugins.is_empty()).then(|| plugins.join(";"))),
        ];

        let flag = |(name, value): (&str, Option<String>)| {
            value.map(|value| v1::Flag { name: name.to_owned(), value: Some(value) })
        };
        let more_values = self.identity.flag_values().chain(self.pages.flag_values());
        let more_values = more_values.map(|(name, value)| (name, Some(value)));
        values
            .into_iter()
            .chain(self.machine.flag_values())
            .chain(self.isolation.flag_values())
            .chain(self.ebpf.flag_values())
            .chain(self.sandboxes.flag_values())
            .chain(self.log_sink.flag_values())
            .chain(self.executors.flag_values())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        flags: Flags,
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
    fn bounds_of_durations_and_sizes_are_inclusive() {
        for (flag, bound, beyond) in [
            ("peer-timeout", "1secs", "999ms"),
            ("disk-watch-interval", "100ms", "99ms"),
            ("executor-reregistration-timeout", "15secs", "16s"),
            ("eviction-grace", "30secs", "1m"),
            ("task-log-max-size", "64KB", "63K"),
        ] {
            let flag = format!("--{flag}");
            let parse = |value| {
                <CommandLine as clap::Parser>::try_parse_from(["agent", flag.as_str(), value])
                    .map(drop)
            };

            parse(bound).expect(&flag);
            let error = parse(beyond).expect_err(&flag).to_string();
            assert!(error.contains(bound), "{error}");
        }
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
            <CommandLine as clap::Parser>::try_parse_from(line).map(|line| line.flags.machine)
        };

        let flags = parse(&format!("file://{}", file.path().display())).expect("reads the file");
        assert_eq!(flags.resources.as_deref(), Some("cpus:2;mem:64"));
        assert_eq!(flags.attributes, flags.resources);

        let error = parse("file:///nowhere").expect_err("there is no such file").to_string();
        assert!(error.contains("could not read /nowhere"), "{error}");
    }
}
