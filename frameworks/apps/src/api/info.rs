//! `/v2/info`, `/v2/leader` and `/v2/plugins`.

use mezzo_apps_core::Config;
use mezzo_authorization::Action;
use serde_json::json;

use super::{ApiError, Call, Reply, response};
use crate::leader::State;

/// The release of Marathon whose API this is. Clients choose their notations by it.
const API_VERSION: &str = "1.10.0";

pub(super) fn info(state: &State, call: &Call) -> Reply {
    let node = &state.node;
    let flags = &state.node.flags;
    let config = json!({
        "checkpoint": true,
        "default_network_name": flags.default_network_name,
        "executor": "//cmd",
        "failover_timeout": flags.shell.failover_timeout.as_secs(),
        "features": ["external_volumes", "gpu_resources", "secrets", "task_killing"],
        "framework_name": flags.framework_name,
        "ha": true,
        "hostname": flags.shell.host(),
        "local_port_max": flags.local_port_max,
        "local_port_min": flags.local_port_min,
        "maintenance_mode": true,
        // `--master` may contain the password of ZooKeeper.
        "master": state.master,
        "mesos_leader_ui_url": state.master.as_ref().map(|master| format!("{}://{master}/", node.replica.scheme())),
        "mesos_role": flags.mesos_role,
        "mesos_user": flags.mesos_user,
        "new_group_enforce_role": flags.new_group_enforce_role,
        "task_launch_timeout": flags.task_launch_timeout.as_millis() as u64,
        "webui_url": node.replica.url(),
    });
    Ok(response::json(&json!({
        "name": "marathon",
        "version": API_VERSION,
        "buildref": concat!("mezzo-", env!("CARGO_PKG_VERSION")),
        "elected": true,
        "leader": node.replica.address(),
        "frameworkId": state.core.framework_id().map(ToString::to_string),
        "marathon_config": if call.caller.may(Action::ViewFlags, None) { config } else { json!({}) },
        "zookeeper_config": { "zk_max_versions": Config::default().versions_max },
        "http_config": { format!("{}_port", node.replica.scheme()): node.replica.port },
    })))
}

/// Needs no permission, because every response names the leader in a header.
pub(super) fn leader(state: &State, _: &Call) -> Reply {
    Ok(response::json(&json!({ "leader": state.node.replica.address() })))
}

pub(super) fn abdicate(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    if call.parameter("backup").or(call.parameter("restore")).is_some() {
        return Err(ApiError::Backup);
    }
    state.abdicates = true;
    Ok(response::json(&json!({ "message": "Leadership abdicated" })))
}

pub(super) fn plugins(_: &State, _: &Call) -> Reply {
    Ok(response::json(&json!({ "plugins": [] })))
}
