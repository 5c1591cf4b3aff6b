//! The names and settings of each daemon.

use std::collections::BTreeMap;
use std::fmt;

use mezzo_access::{SchedulerKind, ServerKind};
use mezzo_enrollment::Holder;

use super::config_dir::ConfigDir;
use super::node::Node;
use super::router::RouterMode;

/// The environment variables that set a daemon's flags.
pub(super) type Settings = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Daemon {
    Master,
    Agent,
    Apps,
    Services,
    Router,
}

impl Daemon {
    /// The order of the start. The router comes first, because it serves its stored routes while no
    /// master leads.
    pub(crate) const ALL: [Self; 5] =
        [Self::Router, Self::Master, Self::Apps, Self::Services, Self::Agent];

    /// Returns the name of the daemon's files. Its unit is `mezzo-NAME`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Agent => "agent",
            Self::Router => "router",
            Self::Apps => SchedulerKind::APPS.name,
            Self::Services => SchedulerKind::SERVICES.name,
        }
    }

    /// Returns the subcommand of `mezzo` that runs the daemon.
    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::Apps => SchedulerKind::APPS.command,
            Self::Services => SchedulerKind::SERVICES.command,
            Self::Master | Self::Agent | Self::Router => self.name(),
        }
    }

    pub(super) fn holder(self) -> Holder {
        match self {
            Self::Master => Holder::Master,
            Self::Agent => Holder::Agent,
            Self::Router => Holder::Router,
            Self::Apps => Holder::AppScheduler,
            Self::Services => Holder::ServiceScheduler,
        }
    }

    /// Returns the initial settings. `peers` are the masters that a master joins.
    pub(super) fn settings(self, config: &ConfigDir, node: &Node, peers: &[String]) -> Settings {
        let identity = config.identity(self.holder());
        let mut shared = Vec::from_iter(identity.identity_flags().flag_values());
        shared.push(("master", identity.master_flag()));

        let mut own = vec![
            ("ip", node.ip.to_string()),
            ("hostname", node.hostname.clone()),
            ("acls", config.acls_path().display().to_string()),
        ];
        match self {
            Self::Master => {
                own.push(("port", node.master_port.to_string()));
                if !peers.is_empty() {
                    own.push(("join", peers.join(",")));
                }
            }
            Self::Apps => {
                // The apps in the group /ROLE then run in the role of the developers who manage
                // that group.
                own.push(("new_group_enforce_role", "top".to_owned()));
                if node.is_router() || !config.scheduler_serves_routes() {
                    own.push(("no_router", true.to_string()));
                }
            }
            Self::Router => {
                own = vec![("name", node.hostname.clone())];
                if let RouterMode::Separate(ports) = node.router {
                    own.extend(ports.flag_values());
                }
            }
            Self::Agent | Self::Services => {}
        }

        let prefix = if self == Self::Agent { String::new() } else { format!("{}_", self.name()) };
        variables("", shared).chain(variables(&prefix, own)).collect()
    }
}

fn variables(prefix: &str, flags: Vec<(&str, String)>) -> impl Iterator<Item = (String, String)> {
    flags
        .into_iter()
        .map(move |(flag, value)| (format!("MEZZO_{prefix}{flag}").to_uppercase(), value))
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::Master => ServerKind::Master,
            Self::Agent => ServerKind::Agent,
            Self::Apps => ServerKind::Scheduler,
            Self::Services => ServerKind::ServiceScheduler,
            Self::Router => return f.write_str(self.name()),
        };
        write!(f, "{kind}")
    }
}
