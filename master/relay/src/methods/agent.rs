//! The resource usage of tasks, and the images and volumes of agents.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1::agent::images_client::ImagesClient;
use mezzo_proto::v1::agent::operator_client::OperatorClient;
use mezzo_proto::v1::agent::volumes_client::VolumesClient;
use mezzo_proto::v1::agent::{
    ListImagesRequest, ListVolumesRequest, RemoveVolumeRequest, StatisticsRequest,
};
use mezzo_proto::v1::{FrameworkId, TaskId};
use serde::Deserialize;
use serde_json::Value;

use super::{Client, Reply, TaskRef};
use crate::RelayError;

/// Pause between two samples. Agents measure usage only on request.
const SAMPLE_PAUSE: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct AgentRef {
    agent_id: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeRef {
    agent_id: String,
    role: String,
    name: String,
}

pub(super) async fn usage(
    client: Client,
    task: TaskRef,
) -> Result<impl Stream<Item = Reply<Value>>, RelayError> {
    let agent = OperatorClient::new(client.agent(&client.locate(&task)?.agent_id));
    let request = StatisticsRequest {
        framework_id: Some(FrameworkId { value: task.framework_id }),
        task_id: Some(TaskId { value: task.task_id }),
    };
    Ok(stream::repeat((agent, request)).enumerate().then(
        |(index, (mut agent, request))| async move {
            if index > 0 {
                tokio::time::sleep(SAMPLE_PAUSE).await;
            }
            to_json(agent.statistics(request).await?.get_ref())
        },
    ))
}

pub(super) async fn features(client: Client, AgentRef { agent_id }: AgentRef) -> Reply<Value> {
    let mut agent = OperatorClient::new(client.agent(&agent_id));
    let mut statistics = agent.statistics(StatisticsRequest::default()).await?.into_inner();
    statistics.tasks.clear();
    to_json(&statistics)
}

pub(super) async fn images(client: Client, AgentRef { agent_id }: AgentRef) -> Reply<Value> {
    to_json(ImagesClient::new(client.agent(&agent_id)).list(ListImagesRequest {}).await?.get_ref())
}

pub(super) async fn volumes(client: Client, AgentRef { agent_id }: AgentRef) -> Reply<Value> {
    to_json(
        VolumesClient::new(client.agent(&agent_id)).list(ListVolumesRequest {}).await?.get_ref(),
    )
}

pub(super) async fn remove_volume(
    client: Client,
    VolumeRef { agent_id, role, name }: VolumeRef,
) -> Reply<()> {
    VolumesClient::new(client.agent(&agent_id)).remove(RemoveVolumeRequest { role, name }).await?;
    Ok(())
}

fn to_json(message: &impl JsonMessage) -> Reply<Value> {
    serde_json::from_slice(&json::to_vec(message)).map_err(RelayError::unreadable)
}
