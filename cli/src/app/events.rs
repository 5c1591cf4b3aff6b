//! `mezzo app events`.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use serde_json::Value;

use super::client::Client;
use super::logs::short_task_id;
use crate::output::failure::{Failure, note};
use crate::output::{self, Format, terminal};

/// Prints the main events as sentences, or all events of `/v2/events` as JSON, one per line.
pub(super) async fn follow(client: &Client, scope: &PathId) -> Result<(), Failure> {
    let mut events = client.events("/v2/events?plan-format=light").await?;
    note("waiting for events; Ctrl-C stops");
    loop {
        for data in events.next().await? {
            let event: Value = serde_json::from_str(&data).unwrap_or_default();
            let apps = apps(&event);
            if !scope.is_root() && !apps.iter().any(|app| app.is_within(scope)) {
                continue;
            }
            if client.global.output == Format::Json {
                output::print_raw(&terminal::escape_json(&format!("{event}\n")))?;
            } else if let Some(sentence) = describe(&event) {
                let time = event["timestamp"].as_str().unwrap_or_default();
                let apps = Vec::from_iter(apps.iter().map(PathId::as_str)).join(",");
                output::print_text(&format!(
                    "{time}  {apps}  {}\n",
                    terminal::escape_name(&sentence)
                ))?;
            }
        }
    }
}

/// Returns the apps that an event concerns.
fn apps(event: &Value) -> BTreeSet<PathId> {
    let steps = event["plan"]["steps"].as_array().into_iter().flatten();
    let planned = steps
        .filter_map(|step| step["actions"].as_array())
        .flatten()
        .map(|action| action.get("pod").unwrap_or(&action["app"]));
    let ids = planned.chain([&event["appId"], &event["runSpecId"], &event["appDefinition"]["id"]]);
    ids.filter_map(|id| id.as_str()?.parse().ok()).collect()
}

fn describe(event: &Value) -> Option<String> {
    let field = |name| event.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let task = field("taskId").or(field("instanceId")).map(short_task_id);
    let sentence = match field("eventType")? {
        "api_post_event" => "definition received".to_owned(),
        "app_terminated_event" => "removed".to_owned(),
        "deployment_success" => "deployment succeeded".to_owned(),
        "deployment_failed" => "deployment failed".to_owned(),
        "health_status_changed_event" if event["alive"] == true => format!("{} is healthy", task?),
        "health_status_changed_event" => format!("{} is unhealthy", task?),
        "status_update_event" => {
            let state = field("taskStatus")?.trim_start_matches("TASK_").to_lowercase();
            format!("{} {state} on {}", task?, field("host")?)
        }
        _ => return None,
    };
    Some(match field("message").or(field("reason")) {
        Some(cause) => format!("{sentence}: {cause}"),
        None => sentence,
    })
}
