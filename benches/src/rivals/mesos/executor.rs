//! A substitute for `mesos-executor`, which runs one task and reports its status.

use anyhow::{Context, Result};
use serde_json::json;

use super::{ADDRESS, command, variable};
use crate::rivals::client::Endpoint;

pub const NAME: &str = "mesos-executor";

/// UUIDs of the two status updates, in Base64. They only need to be unique within a task.
const RUNNING_UUID: &str = "AAAAAAAAQACAAAAAAAAAAQ==";
const TERMINAL_UUID: &str = "AAAAAAAAQACAAAAAAAAAAg==";

/// Subscribes to the agent, and runs the task that the agent sends.
pub fn run() -> Result<()> {
    let framework_id = json!({"value": variable("MESOS_FRAMEWORK_ID")?});
    let executor_id = json!({"value": variable("MESOS_EXECUTOR_ID")?});
    let mut agent = Endpoint::new(ADDRESS, "/slave(1)/api/v1/executor");
    let mut events = agent.subscribe(&json!({
        "type": "SUBSCRIBE",
        "framework_id": framework_id,
        "executor_id": executor_id,
        "subscribe": {},
    }))?;
    let task = events.wait_for("LAUNCH")?["launch"]["task"].take();

    let mut update = |state: &str, uuid: &str| {
        agent.post(&json!({
            "type": "UPDATE",
            "framework_id": framework_id,
            "executor_id": executor_id,
            "update": {"status": {
                "task_id": task["task_id"],
                "source": "SOURCE_EXECUTOR",
                "state": state,
                "uuid": uuid,
            }},
        }))?;
        events.wait_for("ACKNOWLEDGED").map(drop)
    };

    let mut child = command(&task["command"])?.spawn().context("cannot start the task")?;
    update("TASK_RUNNING", RUNNING_UUID)?;
    let status = child.wait().context("cannot wait for the task")?;
    update(if status.success() { "TASK_FINISHED" } else { "TASK_FAILED" }, TERMINAL_UUID)
}
