//! Flags of the master. Names match those of Mesos where it has the flag, and may be written with
//! underscores.
//!
//! # Add a flag
//! These steps also hold for the agent and for other commands. `git grep 'offer.timeout'` shows all
//! places that handle an existing flag.
//!
//! 1. If Mesos has the flag, use its name with hyphens, and add the underscores as an `alias`.
//! 2. Add the field here, in `agent/src/flags.rs` or in `cli/src`. Choose a default that keeps
//!    existing clusters working, and set `help_heading`. For a daemon, extend `flag_values`, so
//!    that `/flags` shows the flag.
//! 3. The doc comment is the help. Begin with a noun or a verb, and give the unit.
//! 4. A master's flag gets its variable automatically, such as `MEZZO_MASTER_WORK_DIR`. An agent's
//!    flag needs `env = "MEZZO_NAME"`. A list needs a `value_delimiter`, so that one variable can
//!    hold several values.
//! 5. Reject invalid values with a `value_parser`, whose error states the rule. Parse durations and
//!    sizes with `mezzo-types`, and set `value_name` to `TIME` or `SIZE`.
//! 6. Take the path of a file instead of a secret, because the process list and `/flags` show
//!    values.
//! 7. A core reads no flags. Pass the value in its `Config`, as in `master/core/src/config.rs`.
//! 8. Test the behaviour in the core, and check in `tests/e2e` that the flag takes effect.
//! 9. The reference of commands is generated. List a difference from Mesos in
//!    `docs/mesos/migrate.md`.

pub(crate) mod access;
pub(crate) mod allocation;
mod dns;
mod network;
mod web;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_access::IdentityFlags;
use mezzo_http_server::{PEER_TIMEOUT_MIN, PageFlags, PageRules};
use mezzo_master_core::{
    CallRates, Config, NEWEST_FORMAT, OLDEST_FORMAT, OLDEST_RELEASE, RateLimit, Refusal,
};
use mezzo_proto::v1;
use mezzo_replicated_log::Campaigns;
use mezzo_types::{
    TUNNEL_PORTS, format_domain, format_duration, parse_duration, parse_positive_duration,
};

use crate::flags::access::AccessFlags;
use crate::flags::allocation::AllocationFlags;
use crate::flags::dns::ZoneOwner;
use crate::flags::network::InitialNetwork;

/// Mechanism that decides when a master campaigns. Winning always requires a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Election {
    #[default]
    Raft,
    Zookeeper,
}

impl Election {
    pub(crate) fn campaigns(self) -> Campaigns {
        match self {
            Self::Raft => Campaigns::Automatic,
            Self::Zookeeper => Campaigns::OnRequest,
        }
    }
}

/// Flags of `mezzo master`.
#[derive(Debug, Clone, clap::Args)]
pub struct Flags {
    /// IP address to listen on. A non-loopback address requires authentication (--credentials or
    /// --tls-ca) or --insecure.
    #[arg(long, default_value = "127.0.0.1")]
    pub ip: IpAddr,

    /// Port to listen on; 0 picks a free port and prints it.
    #[arg(long, default_value_t = 5050)]
    pub port: u16,

    /// Host name at which clients reach this master [default: the IP address]
    #[arg(long)]
    pub hostname: Option<String>,

    /// Masters that bootstrap a new cluster, such as m1:5050,m2:5050,m3:5050. Use the same list on
    /// each master; one entry must match --hostname and --port. Does not change the membership of
    /// an existing cluster.
    #[arg(long, alias = "initial_cluster", value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = master_address)]
    #[arg(help_heading = "High availability")]
    pub initial_cluster: Vec<String>,

    /// Masters of an existing cluster to join.
    #[arg(skip)]
    pub join: Vec<String>,

    /// IP address to advertise, if it differs from --ip.
    #[arg(long, alias = "advertise_ip", value_name = "IP")]
    pub advertise_ip: Option<IpAddr>,

    /// ZooKeeper URL at which to publish the leader for Mesos tools, such as
    /// zk://zk1:2181,zk2:2181/mezzo, or file:///PATH of a file with the URL. The masters themselves
    /// need it only with --election=zookeeper. With --credentials or --jwt-keys and without TLS,
    /// the URL must contain a password: zk://USER:PASSWORD@zk1/mezzo.
    #[arg(long, value_name = "ZK")]
    #[arg(help_heading = "High availability")]
    pub zk: Option<String>,

    /// Trigger of leader elections. With raft, masters campaign as soon as the leader is lost. With
    /// zookeeper, only the master with the oldest ZooKeeper node campaigns, as in Mesos. Use the
    /// same value on all masters.
    #[arg(long, value_enum, default_value_t = Election::Raft)]
    #[arg(help_heading = "High availability")]
    pub election: Election,

    /// Time after which ZooKeeper removes the node of an unresponsive master.
    #[arg(long, alias = "zk_session_timeout", default_value = "10secs", value_parser = parse_positive_duration)]
    #[arg(value_name = "TIME", help_heading = "High availability")]
    pub zk_session_timeout: Duration,

    /// Highest registry format to write. Set it to postpone a newer format after an upgrade; the
    /// limit holds until it is removed from every master [default: the newest format]
    #[arg(long, alias = "cluster_format_max", value_name = "N", value_parser = cluster_format)]
    #[arg(help_heading = "High availability")]
    pub cluster_format_max: Option<u32>,

    /// Directory of the replicated log and the registry.
    #[arg(long, alias = "work_dir", default_value = "/var/lib/mezzo/master")]
    pub work_dir: PathBuf,

    /// Human-readable name of the cluster.
    #[arg(long)]
    pub cluster: Option<String>,

    /// Fault domain of this master, such as eu-1/eu-1a, or JSON as in Mesos. Agents in other
    /// regions are offered only to frameworks with the capability REGION_AWARE.
    #[arg(long, value_name = "REGION/ZONE", value_parser = mezzo_types::parse_domain)]
    pub domain: Option<v1::DomainInfo>,

    /// Reject agents that have no fault domain.
    #[arg(long, alias = "require_agent_domain", num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    #[arg(help_heading = "Agents")]
    pub require_agent_domain: bool,

    /// Turn the cluster network on with this range, such as 10.192.0.0/12, or with `local` for a
    /// single machine. Has no effect once the network is on; `mezzo cluster network set` changes
    /// it.
    #[arg(long, value_name = "CIDR", help_heading = "Agents")]
    pub cluster_network: Option<InitialNetwork>,

    /// Initial UDP port of the cluster network's tunnel [default: 4797]
    #[arg(long, value_name = "PORT", requires = "cluster_network", help_heading = "Agents")]
    #[arg(value_parser = clap::value_parser!(u16).range(TUNNEL_PORTS))]
    pub cluster_network_port: Option<u16>,

    /// Principals that own the DNS names below NAME.mesos, separated by commas. Unless listed here,
    /// marathon and services belong to the principals of those names. Use the same value on all
    /// masters.
    #[arg(long, value_name = "NAME=PRINCIPAL", value_delimiter = ',', help_heading = "Security")]
    pub dns_owners: Vec<ZoneOwner>,

    /// Allow frameworks and tasks to run as root.
    #[arg(long, alias = "root_submissions", num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    #[arg(help_heading = "Security")]
    pub root_submissions: bool,

    /// This master's own certificate and credential files.
    #[arg(skip)]
    pub identity: IdentityFlags,

    #[command(flatten)]
    pub access: AccessFlags,

    #[command(flatten)]
    pub pages: PageFlags,

    /// Allow a non-loopback --ip without authentication or TLS. Use only on a trusted network.
    #[arg(long)]
    #[arg(help_heading = "Security")]
    pub insecure: bool,

    /// The only users to serve. Set by `mezzo dev`.
    #[arg(skip)]
    pub owners: Option<mezzo_access::Owners>,

    /// Time after which an unanswered offer is rescinded, such as 30secs [default: never]
    #[arg(long, alias = "offer_timeout", value_parser = parse_positive_duration)]
    #[arg(value_name = "TIME", help_heading = "Allocation")]
    pub offer_timeout: Option<Duration>,

    /// Time between pings of an agent, such as 15secs.
    #[arg(long, alias = "agent_ping_timeout", default_value = "15secs", value_parser = parse_positive_duration)]
    #[arg(value_name = "TIME", help_heading = "Agents")]
    pub agent_ping_timeout: Duration,

    /// Number of unanswered pings after which an agent is marked unreachable.
    #[arg(long, alias = "max_agent_ping_timeouts", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..1000))]
    #[arg(help_heading = "Agents")]
    pub max_agent_ping_timeouts: u32,

    /// Time after which a connection is closed if the peer does not respond or read; at least
    /// 1secs.
    #[arg(long, alias = "peer_timeout", default_value = "2mins", value_parser = peer_timeout)]
    #[arg(value_name = "TIME", help_heading = "Limits")]
    pub peer_timeout: Duration,

    /// Time after which a disconnected agent is marked unreachable.
    #[arg(long, alias = "agent_reregister_timeout", default_value = "10mins", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Agents")]
    pub agent_reregister_timeout: Duration,

    /// Maximum rate at which agents are marked unreachable, such as 1/10mins. Agents that recover
    /// while they wait are not marked [default: no limit]
    #[arg(long, alias = "agent_removal_rate_limit", value_name = "N/TIME", value_parser = rate_limit)]
    #[arg(help_heading = "Agents")]
    pub agent_removal_rate_limit: Option<RateLimit>,

    /// Maximum percentage of agents that may be marked unreachable for not re-registering with a
    /// new leader. If more agents are missing, the master exits instead.
    #[arg(long, alias = "recovery_agent_removal_limit", default_value = "100%", value_name = "N%", value_parser = percentage)]
    #[arg(help_heading = "Agents")]
    pub recovery_agent_removal_limit: f64,

    /// Rate limits for framework calls, by principal: JSON as in Mesos, or file:///PATH [default:
    /// no limit]
    #[arg(long, alias = "rate_limits", value_name = "JSON", value_parser = crate::leader::rate_limits::rate_limits)]
    #[arg(help_heading = "Limits")]
    pub rate_limits: Option<CallRates>,

    /// Interval for pruning the lists of unreachable and gone agents.
    #[arg(long, alias = "registry_gc_interval", default_value = "15mins", value_parser = parse_positive_duration)]
    #[arg(value_name = "TIME", help_heading = "Agents")]
    pub registry_gc_interval: Duration,

    /// Time after which unreachable and gone agents are removed from the registry.
    #[arg(long, alias = "registry_max_agent_age", default_value = "2weeks", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Agents")]
    pub registry_max_agent_age: Duration,

    /// Maximum number of unreachable agents, and of gone agents, in the registry. The oldest are
    /// removed first.
    #[arg(long, alias = "registry_max_agent_count", default_value_t = 102_400)]
    #[arg(help_heading = "Agents")]
    pub registry_max_agent_count: usize,

    #[command(flatten)]
    pub allocation: AllocationFlags,

    /// Maximum number of completed frameworks to keep.
    #[arg(long, alias = "max_completed_frameworks", default_value_t = 50)]
    #[arg(help_heading = "Limits")]
    pub max_completed_frameworks: usize,

    /// Maximum number of completed tasks to keep per framework.
    #[arg(long, alias = "max_completed_tasks_per_framework", default_value_t = 1000)]
    #[arg(help_heading = "Limits")]
    pub max_completed_tasks_per_framework: usize,

    /// Maximum number of event subscribers. Beyond this limit, the oldest subscription of the
    /// principal that has the most subscriptions is closed.
    #[arg(long, alias = "max_operator_event_stream_subscribers", default_value_t = crate::view::SUBSCRIBERS_MAX)]
    #[arg(help_heading = "Limits")]
    pub max_operator_event_stream_subscribers: usize,
}

impl Flags {
    /// Returns the core's configuration. The `MasterInfo` is filled in when this master becomes the
    /// leader.
    pub(crate) fn core_config(&self) -> Config {
        let mut config = Config::new(v1::MasterInfo::default());
        config.root_submissions = self.root_submissions;
        config.require_agent_domain = self.require_agent_domain;
        config.offer_timeout = self.offer_timeout;
        config.agent_ping_timeout = self.agent_ping_timeout;
        config.max_agent_ping_timeouts = self.max_agent_ping_timeouts;
        config.agent_reregister_timeout = self.agent_reregister_timeout;
        config.agent_removal_rate_limit = self.agent_removal_rate_limit;
        config.recovery_agent_removal_limit_percent = self.recovery_agent_removal_limit;
        config.call_rates = self.rate_limits.clone().unwrap_or_default();
        config.completed_frameworks = self.max_completed_frameworks;
        config.registry_gc_interval = self.registry_gc_interval;
        config.registry_max_agent_age = self.registry_max_agent_age;
        config.registry_max_agent_count = self.registry_max_agent_count;
        config
    }

    /// Returns the highest registry format that this master may use.
    pub(crate) fn format(&self) -> u32 {
        self.cluster_format_max.unwrap_or(NEWEST_FORMAT)
    }

    /// Returns the rules that protect the master's port from malicious web pages (DNS rebinding,
    /// cross-site requests).
    pub(crate) fn page_rules(&self) -> PageRules {
        let names = self.hostname.iter().chain(&self.initial_cluster);
        self.pages.rules(self.ip, names.map(String::as_str))
    }

    /// Returns the flags that are set, for GET_FLAGS.
    pub(crate) fn flag_values(&self) -> Vec<v1::Flag> {
        let rate = self.agent_removal_rate_limit;
        let rate = rate.map(|limit| format!("{}/{}", limit.permits, format_duration(limit.per)));
        let values = [
            ("ip", Some(self.ip.to_string())),
            ("port", Some(self.port.to_string())),
            ("hostname", self.hostname.clone()),
            (
                "initial_cluster",
                (!self.initial_cluster.is_empty()).then(|| self.initial_cluster.join(",")),
            ),
            ("advertise_ip", self.advertise_ip.map(|ip| ip.to_string())),
            ("zk_session_timeout", Some(format_duration(self.zk_session_timeout))),
            ("cluster_format_max", self.cluster_format_max.map(|format| format.to_string())),
            ("work_dir", Some(self.work_dir.display().to_string())),
            ("cluster", self.cluster.clone()),
            ("domain", self.domain.as_ref().map(format_domain)),
            ("require_agent_domain", Some(self.require_agent_domain.to_string())),
            ("cluster_network", self.cluster_network.map(|network| network.to_string())),
            ("cluster_network_port", self.cluster_network_port.map(|port| port.to_string())),
            ("dns_owners", Some(self.format_zone_owners())),
            ("root_submissions", Some(self.root_submissions.to_string())),
            ("insecure", Some(self.insecure.to_string())),
            ("offer_timeout", self.offer_timeout.map(format_duration)),
            ("agent_ping_timeout", Some(format_duration(self.agent_ping_timeout))),
            ("max_agent_ping_timeouts", Some(self.max_agent_ping_timeouts.to_string())),
            ("peer_timeout", Some(format_duration(self.peer_timeout))),
            ("agent_reregister_timeout", Some(format_duration(self.agent_reregister_timeout))),
            ("agent_removal_rate_limit", rate),
            (
                "recovery_agent_removal_limit",
                Some(format!("{}%", self.recovery_agent_removal_limit)),
            ),
            ("max_completed_frameworks", Some(self.max_completed_frameworks.to_string())),
            (
                "max_completed_tasks_per_framework",
                Some(self.max_completed_tasks_per_framework.to_string()),
            ),
            (
                "max_operator_event_stream_subscribers",
                Some(self.max_operator_event_stream_subscribers.to_string()),
            ),
            ("rate_limits", self.rate_limits.as_ref().map(crate::leader::rate_limits::format_flag)),
            ("registry_gc_interval", Some(format_duration(self.registry_gc_interval))),
            ("registry_max_agent_age", Some(format_duration(self.registry_max_agent_age))),
            ("registry_max_agent_count", Some(self.registry_max_agent_count.to_string())),
        ];

        let flag = |(name, value): (&str, Option<String>)| {
            value.map(|value| v1::Flag { name: name.to_owned(), value: Some(value) })
        };
        let identity_and_pages = self.identity.flag_values().chain(self.pages.flag_values());
        let identity_and_pages = identity_and_pages.map(|(name, value)| (name, Some(value)));
        let groups = self.access.flag_values().chain(self.allocation.flag_values());
        values.into_iter().chain(identity_and_pages).filter_map(flag).chain(groups).collect()
    }
}

/// Parses a master's `host:port`.
///
/// # Errors
/// The text has another form.
pub fn master_address(text: &str) -> Result<String, Refusal> {
    let text = text.trim();
    let malformed =
        || Refusal::invalid(format!("`{text}` is not HOST:PORT, such as m1.example.org:5050"));
    let authority: http::uri::Authority = text.parse().map_err(|_| malformed())?;
    let has_port = authority.port_u16().is_some_and(|port| port > 0);
    let is_plain = !authority.host().is_empty() && !text.contains('@');
    if has_port && is_plain { Ok(text.to_owned()) } else { Err(malformed()) }
}

fn cluster_format(text: &str) -> Result<u32, String> {
    match text.parse::<u32>() {
        Ok(format) if format < OLDEST_FORMAT => Err(format!(
            "must be at least {OLDEST_FORMAT}; if the cluster is held at an older format, first \
             run Mezzo {OLDEST_RELEASE} on all masters, without this setting"
        )),
        Ok(format) if format <= NEWEST_FORMAT => Ok(format),
        _ => Err(format!("must be a registry format of at most {NEWEST_FORMAT}")),
    }
}

fn peer_timeout(text: &str) -> Result<Duration, String> {
    match parse_duration(text).map_err(|error| error.to_string())? {
        time if time < PEER_TIMEOUT_MIN => {
            Err(format!("the timeout must be at least {} s", PEER_TIMEOUT_MIN.as_secs()))
        }
        time => Ok(time),
    }
}

fn rate_limit(text: &str) -> Result<RateLimit, String> {
    let malformed = || format!("`{text}` is not N/TIME, such as 1/10mins");
    let (permits, per) = text.split_once('/').ok_or_else(malformed)?;
    let permits = permits.trim().parse().map_err(|_| malformed())?;
    let per = parse_positive_duration(per).map_err(|error| error.to_string())?;
    if permits == 0 {
        return Err(format!(
            "invalid rate limit `{text}`: the number before the slash must be at least 1, or the \
             master would never remove an agent"
        ));
    }
    Ok(RateLimit { permits, per })
}

fn percentage(text: &str) -> Result<f64, String> {
    let malformed = || format!("`{text}` is not a percentage from 0% to 100%");
    let number = text.strip_suffix('%').ok_or_else(malformed)?;
    let percent: f64 = number.trim().parse().map_err(|_| malformed())?;
    if (0.0..=100.0).contains(&percent) { Ok(percent) } else { Err(malformed()) }
}

#[cfg(test)]
impl Flags {
    /// Parses flags from command-line arguments.
    pub(crate) fn from_args(arguments: &[&str]) -> Self {
        use clap::{Args, FromArgMatches};
        let command = Flags::augment_args(clap::Command::new("master")).no_binary_name(true);
        Flags::from_arg_matches(&command.get_matches_from(arguments)).expect("flags")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rate_limit() {
        let limit = rate_limit("1/10mins").expect("valid");
        assert_eq!(limit.interval(), Duration::from_secs(600));
        assert_eq!(rate_limit("4/1mins").expect("valid").interval(), Duration::from_secs(15));
        for bad in ["", "1", "/1secs", "x/1secs", "0/1secs", "1/", "1/0secs", "-1/1secs", "1/5"] {
            assert!(rate_limit(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn cluster_format_must_be_supported() {
        let parse = |format: u32| cluster_format(&format.to_string());
        assert_eq!(parse(OLDEST_FORMAT), Ok(OLDEST_FORMAT));
        assert!(parse(OLDEST_FORMAT - 1).unwrap_err().contains("first run Mezzo"));
        assert!(parse(NEWEST_FORMAT + 1).unwrap_err().contains("at most"));
    }

    #[test]
    fn peer_timeout_is_at_least_one_second() {
        assert_eq!(peer_timeout("1secs"), Ok(Duration::from_secs(1)));
        assert_eq!(peer_timeout("2mins"), Ok(Duration::from_secs(120)));
        assert!(peer_timeout("999ms").is_err() && peer_timeout("x").is_err());
    }

    #[test]
    fn master_address_needs_host_and_port() {
        for good in ["m1:5050", "10.0.0.1:5050", "[::1]:80", " m.example.org:1 "] {
            assert_eq!(master_address(good).as_deref(), Ok(good.trim()));
        }
        for bad in
            ["", "m1", "m1:", ":5050", "m1:0", "m1:99999", "a@m1:5", "http://m1:5050", "m1:1/x"]
        {
            master_address(bad).expect_err(bad);
        }
    }

    #[test]
    fn parses_percentage() {
        assert_eq!(percentage("100%"), Ok(100.0));
        assert_eq!(percentage("0.5%"), Ok(0.5));
        for bad in ["", "%", "100", "101%", "-1%", "NaN%"] {
            assert!(percentage(bad).is_err(), "{bad}");
        }
    }
}
