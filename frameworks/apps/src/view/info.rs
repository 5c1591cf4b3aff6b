//! The scheduler's version and settings.

use mezzo_apps_core::Config;
use serde::Serialize;

use crate::leader::State;

/// The release of Marathon whose API this is. Clients choose their notations by it.
const API_VERSION: &str = "1.10.0";

/// The response of `/v2/info`. Unlike the rest of the API, most of its keys are in snake case.
#[derive(Serialize)]
pub(crate) struct Info<'a> {
    name: &'static str,
    version: &'static str,
    buildref: &'static str,
    elected: bool,
    leader: String,
    #[serde(rename = "frameworkId")]
    framework_id: Option<&'a str>,
    marathon_config: Restricted<MarathonConfig<'a>>,
    zookeeper_config: ZooKeeperConfig,
    http_config: HttpConfig,
}

impl<'a> Info<'a> {
    pub(crate) fn new(state: &'a State, may_view_flags: bool) -> Self {
        let replica = &state.node.replica;
        let marathon_config = if may_view_flags {
            Restricted::Visible(MarathonConfig::new(state))
        } else {
            Restricted::Hidden {}
        };
        let http_config = match replica.scheme() {
            "https" => HttpConfig::HttpsPort(replica.port),
            _ => HttpConfig::HttpPort(replica.port),
        };

        Self {
            name: "marathon",
            version: API_VERSION,
            buildref: concat!("mezzo-", env!("CARGO_PKG_VERSION")),
            elected: true,
            leader: replica.address(),
            framework_id: state.core.framework_id().map(|id| id.as_str()),
            marathon_config,
            zookeeper_config: ZooKeeperConfig { zk_max_versions: Config::default().versions_max },
            http_config,
        }
    }
}

/// An object that is empty for a caller without permission.
#[derive(Serialize)]
#[serde(untagged)]
enum Restricted<T> {
    Visible(T),
    Hidden {},
}

/// The settings, under the names of Marathon's flags.
#[derive(Serialize)]
struct MarathonConfig<'a> {
    checkpoint: bool,
    default_network_name: Option<&'a str>,
    executor: &'static str,
    #[serde(rename = "failover_timeout")]
    failover_timeout_secs: u64,
    features: &'static [&'static str],
    framework_name: &'a str,
    ha: bool,
    hostname: String,
    local_port_max: u16,
    local_port_min: u16,
    maintenance_mode: bool,
    /// The address of the leading master, because `--master` may contain the password of ZooKeeper.
    master: Option<&'a str>,
    mesos_leader_ui_url: Option<String>,
    mesos_role: &'a str,
    mesos_user: &'a str,
    new_group_enforce_role: &'a str,
    #[serde(rename = "task_launch_timeout")]
    task_launch_timeout_ms: u64,
    webui_url: String,
}

impl<'a> MarathonConfig<'a> {
    fn new(state: &'a State) -> Self {
        let flags = &state.node.flags;
        let replica = &state.node.replica;
        let master = state.master.as_deref();

        Self {
            checkpoint: true,
            default_network_name: flags.default_network_name.as_deref(),
            executor: "//cmd",
            failover_timeout_secs: flags.shell.failover_timeout.as_secs(),
            features: &["external_volumes", "gpu_resources", "secrets", "task_killing"],
            framework_name: &flags.framework_name,
            ha: true,
            hostname: flags.shell.host(),
            local_port_max: flags.local_port_max,
            local_port_min: flags.local_port_min,
            maintenance_mode: true,
            master,
            mesos_leader_ui_url: master.map(|master| format!("{}://{master}/", replica.scheme())),
            mesos_role: &flags.mesos_role,
            mesos_user: &flags.mesos_user,
            new_group_enforce_role: &flags.new_group_enforce_role,
            task_launch_timeout_ms: flags.task_launch_timeout.as_millis() as u64,
            webui_url: replica.url(),
        }
    }
}

/// The settings of the storage, which in Marathon is ZooKeeper.
#[derive(Serialize)]
struct ZooKeeperConfig {
    zk_max_versions: usize,
}

/// The port of the API.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum HttpConfig {
    HttpPort(u16),
    HttpsPort(u16),
}
