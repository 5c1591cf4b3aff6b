//! What an operator sets. Names are Mesos' where Mesos has the flag; underscores work, too.

pub(crate) mod access;
pub(crate) mod allocation;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_access::IdentityFlags;
use mezzo_http_server::{PEER_TIMEOUT_MIN, PageFlags, PageRules};
use mezzo_master_core::{CallRates, Config, FIRST_FORMAT, NEWEST_FORMAT, RateLimit};
use mezzo_proto::v1;
use mezzo_replicated_log::Campaigns;
use mezzo_types::{format_domain, format_duration};

use crate::flags::access::AccessFlags;
use crate::flags::allocation::AllocationFlags;

/// Who says which master asks for votes. Only a majority of them elects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Election {
    #[default]
    Raft,
    Zookeeper,
}

impl Election {
    pub(crate) fn campaigns(self) -> Campaigns {
        match self {
            Self::Raft => Campaigns::OnItsOwn,
            Self::Zookeeper => Campaigns::WhenAsked,
        }
    }
}

/// Flags of `mezzo master`.
#[derive(Debug, Clone, clap::Args)]
pub struct Flags {
    /// Address to listen on. Anything but loopback needs that callers are known (--credentials, --tls-ca), or --insecure.
    #[arg(long, default_value = "127.0.0.1")]
    pub ip: IpAddr,

    /// Port to listen on; 0 takes a free one and prints it.
    #[arg(long, default_value_t = 5050)]
    pub port: u16,

    /// Name under which frameworks and browsers reach this master [default: the address]
    #[arg(long)]
    pub hostname: Option<String>,

    /// The masters that found a cluster together, such as m1:5050,m2:5050,m3:5050: the same at each of them. One is
    /// this master, as --hostname and --port name it. Once the cluster is there, it says itself who belongs to it.
    #[arg(long, alias = "initial_cluster", value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = master_address)]
    pub initial_cluster: Vec<String>,

    /// Masters of a cluster that this one is to join.
    #[arg(skip)]
    pub join: Vec<String>,

    /// The address that others are told, if it is not the one that is listened on.
    #[arg(long, alias = "advertise_ip", value_name = "IP")]
    pub advertise_ip: Option<IpAddr>,

    /// ZooKeeper in which tools of Mesos find the leader, such as zk://zk1:2181,zk2:2181/mezzo, or the file that holds
    /// this (file:///PATH). Masters do not depend on it.
    #[arg(long, value_name = "ZK")]
    pub zk: Option<String>,

    /// Who says when this master asks for the others' votes: the masters' log, as soon as the leader is gone; or, as with
    /// Mesos, the order of the masters in --zk, when ZooKeeper has noticed. The same at each master.
    #[arg(long, value_enum, default_value_t = Election::Raft)]
    pub election: Election,

    /// So long after a master was heard of last, ZooKeeper takes its node away.
    #[arg(long, alias = "zk_session_timeout", default_value = "10secs", value_parser = positive_duration)]
    pub zk_session_timeout: Duration,

    /// Replicate nothing that masters do not know which understand formats up to N: a way back to their release, until
    /// this is taken off at every master [default: the newest format]
    #[arg(long, alias = "cluster_format_max", value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(FIRST_FORMAT)..=i64::from(NEWEST_FORMAT)))]
    pub cluster_format_max: Option<u32>,

    /// Directory of the replicated log and the registry.
    #[arg(long, alias = "work_dir", default_value = "/var/lib/mezzo/master")]
    pub work_dir: PathBuf,

    /// Name of the cluster, for people.
    #[arg(long)]
    pub cluster: Option<String>,

    /// Where this master stands, such as eu-1/eu-1a, or JSON as in Mesos. Agents of other regions are offered to
    /// frameworks only that say REGION_AWARE.
    #[arg(long, value_name = "REGION/ZONE", value_parser = mezzo_types::parse_domain)]
    pub domain: Option<v1::DomainInfo>,

    /// Let no agent in that does not say where it stands.
    #[arg(long, alias = "require_agent_domain", num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    pub require_agent_domain: bool,

    /// Allow frameworks and tasks to run as root.
    #[arg(long, alias = "root_submissions", num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    pub root_submissions: bool,

    /// The files by which this master is known to others.
    #[arg(skip)]
    pub identity: IdentityFlags,

    #[command(flatten)]
    pub access: AccessFlags,

    #[command(flatten)]
    pub pages: PageFlags,

    /// Listen on other addresses than loopback although anybody may call.
    #[arg(long)]
    pub insecure: bool,

    /// An offer that its framework does not answer is taken back after this time, such as 30secs
    /// [default: never]
    #[arg(long, alias = "offer_timeout", value_parser = positive_duration)]
    pub offer_timeout: Option<Duration>,

    /// Time between pings of an agent, such as 15secs.
    #[arg(long, alias = "agent_ping_timeout", default_value = "15secs", value_parser = positive_duration)]
    pub agent_ping_timeout: Duration,

    /// So many unanswered pings make an agent unreachable.
    #[arg(long, alias = "max_agent_ping_timeouts", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..1000))]
    pub max_agent_ping_timeouts: u32,

    /// How long a peer that does not answer, or takes nothing of what it is sent, is believed to be there;
    /// at least 1secs. Then its connection is closed.
    #[arg(long, alias = "peer_timeout", default_value = "2mins", value_parser = peer_timeout)]
    pub peer_timeout: Duration,

    /// An agent whose connection broke is unreachable after this time, such as 10mins.
    #[arg(long, alias = "agent_reregister_timeout", default_value = "10mins", value_parser = duration)]
    pub agent_reregister_timeout: Duration,

    /// At most so many agents are marked unreachable in so much time, such as 1/10mins; agents that
    /// answer or come back before their turn are not [default: no limit]
    #[arg(long, alias = "agent_removal_rate_limit", value_name = "N/TIME", value_parser = rate_limit)]
    pub agent_removal_rate_limit: Option<RateLimit>,

    /// Of the agents known from before a restart of the master, at most this share may be marked
    /// unreachable because they did not come back; beyond it the master stops.
    #[arg(long, alias = "recovery_agent_removal_limit", default_value = "100%", value_name = "N%", value_parser = percentage)]
    pub recovery_agent_removal_limit: f64,

    /// How fast frameworks may call, by principal: JSON as in Mesos, or the file that holds it
    /// (file:///PATH) [default: no limit]
    #[arg(long, alias = "rate_limits", value_name = "JSON", value_parser = crate::leader::rate_limits::rate_limits)]
    pub rate_limits: Option<CallRates>,

    /// How often the lists of unreachable and of gone agents are pruned.
    #[arg(long, alias = "registry_gc_interval", default_value = "15mins", value_parser = positive_duration)]
    pub registry_gc_interval: Duration,

    /// Unreachable and gone agents are forgotten after this time.
    #[arg(long, alias = "registry_max_agent_age", default_value = "2weeks", value_parser = duration)]
    pub registry_max_agent_age: Duration,

    /// So many unreachable, and so many gone, agents are remembered; beyond it the oldest are forgotten.
    #[arg(long, alias = "registry_max_agent_count", default_value_t = 102_400)]
    pub registry_max_agent_count: usize,

    #[command(flatten)]
    pub allocation: AllocationFlags,

    /// So many removed frameworks are remembered for those who ask.
    #[arg(long, alias = "max_completed_frameworks", default_value_t = 50)]
    pub max_completed_frameworks: usize,

    /// So many ended tasks of each framework are remembered for those who ask.
    #[arg(long, alias = "max_completed_tasks_per_framework", default_value_t = 1000)]
    pub max_completed_tasks_per_framework: usize,

    /// Maximum number of event subscribers; beyond it the oldest one of the principal that has the most is disconnected.
    #[arg(long, alias = "max_operator_event_stream_subscribers", default_value_t = crate::view::SUBSCRIBERS_MAX)]
    pub max_operator_event_stream_subscribers: usize,
}

impl Flags {
    /// What the core is told of them. Who this master is comes with its lead.
    pub(crate) fn core(&self) -> Config {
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

    /// The newest format of what masters replicate that this one is to understand.
    pub(crate) fn format(&self) -> u32 {
        self.cluster_format_max.unwrap_or(NEWEST_FORMAT)
    }

    /// Returns which requests of web pages this master answers.
    pub(crate) fn page_rules(&self) -> PageRules {
        let names = self.hostname.iter().chain(&self.initial_cluster);
        self.pages.rules(self.ip, names.map(String::as_str))
    }

    /// Every flag that is set, as GET_FLAGS tells it.
    pub(crate) fn told(&self) -> Vec<v1::Flag> {
        let rate = self.agent_removal_rate_limit;
        let rate = rate.map(|limit| format!("{}/{}", limit.permits, format_duration(limit.per)));
        let set = [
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
            ("rate_limits", self.rate_limits.as_ref().map(crate::leader::rate_limits::told)),
            ("registry_gc_interval", Some(format_duration(self.registry_gc_interval))),
            ("registry_max_agent_age", Some(format_duration(self.registry_max_agent_age))),
            ("registry_max_agent_count", Some(self.registry_max_agent_count.to_string())),
        ];
        let flag = |(name, value): (&str, Option<String>)| {
            value.map(|value| v1::Flag { name: name.to_owned(), value: Some(value) })
        };
        let named = self.identity.told().chain(self.pages.told());
        let named = named.map(|(name, value)| (name, Some(value)));
        let groups = self.access.told().chain(self.allocation.told());
        set.into_iter().chain(named).filter_map(flag).chain(groups).collect()
    }
}

/// `host:port`, as others reach a master.
///
/// # Errors
/// It is something else; the sentence says so.
pub fn master_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let malformed = || format!("`{text}` is not HOST:PORT, such as m1.example.org:5050");
    let authority: http::uri::Authority = text.parse().map_err(|_| malformed())?;
    let has_port = authority.port_u16().is_some_and(|port| port > 0);
    let is_plain = !authority.host().is_empty() && !text.contains('@');
    if has_port && is_plain { Ok(text.to_owned()) } else { Err(malformed()) }
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    mezzo_types::parse_duration(text).map_err(|error| error.to_string())
}

fn positive_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("it must be longer than nothing, such as 15secs".to_owned()),
        time => Ok(time),
    }
}

fn peer_timeout(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        time if time < PEER_TIMEOUT_MIN => {
            Err(format!("it must be at least {} s", PEER_TIMEOUT_MIN.as_secs()))
        }
        time => Ok(time),
    }
}

fn rate_limit(text: &str) -> Result<RateLimit, String> {
    let malformed = || format!("`{text}` is not N/TIME, such as 1/10mins");
    let (permits, per) = text.split_once('/').ok_or_else(malformed)?;
    let permits = permits.trim().parse().map_err(|_| malformed())?;
    let per = positive_duration(per)?;
    if permits == 0 {
        return Err(format!("`{text}` would let no agent ever be removed; give at least 1"));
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
    /// As the command line would give them.
    pub(crate) fn of(arguments: &[&str]) -> Self {
        use clap::{Args, FromArgMatches};
        let command = Flags::augment_args(clap::Command::new("master")).no_binary_name(true);
        Flags::from_arg_matches(&command.get_matches_from(arguments)).expect("flags")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_are_read() {
        let limit = rate_limit("1/10mins").expect("valid");
        assert_eq!(limit.interval(), Duration::from_secs(600));
        assert_eq!(rate_limit("4/1mins").expect("valid").interval(), Duration::from_secs(15));
        for bad in ["", "1", "/1secs", "x/1secs", "0/1secs", "1/", "1/0secs", "-1/1secs", "1/5"] {
            assert!(rate_limit(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn peers_have_a_second_at_least() {
        assert_eq!(peer_timeout("1secs"), Ok(Duration::from_secs(1)));
        assert_eq!(peer_timeout("2mins"), Ok(Duration::from_secs(120)));
        assert!(peer_timeout("999ms").is_err() && peer_timeout("x").is_err());
    }

    #[test]
    fn masters_are_named_with_host_and_port() {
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
    fn percentages_are_read() {
        assert_eq!(percentage("100%"), Ok(100.0));
        assert_eq!(percentage("0.5%"), Ok(0.5));
        for bad in ["", "%", "100", "101%", "-1%", "NaN%"] {
            assert!(percentage(bad).is_err(), "{bad}");
        }
    }
}
