//! The resource usage of tasks, and the images and volumes of agents.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1::agent::images_client::ImagesClient;
use mezzo_proto::v1::agent::operator_client::OperatorClient;
use mezzo_proto::v1::agent::volumes_client::VolumesClient;
use mezzo_proto::v1::agent::{
    ListImagesRequest, ListVolumesRequest, RemoveVolumeRequest, StatisticsRequest,
    UsageHistoryRequest,
};
use mezzo_proto::v1::{FrameworkId, TaskId};
use serde::Deserialize;
use serde_json::Value;

use super::{Client, PARSING, Reply, TaskRef};
use crate::RelayError;

/// Pause between two samples. Each sample costs a connection to the agent.
const SAMPLE_PAUSE: Duration = Duration::from_secs(3);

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

/// The containers of an agent that match all fields.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub(super) struct UsageFilter {
    agent_id: String,
    framework_id: String,
    task_id_prefix: Option<String>,
    container_id: Option<String>,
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

/// Returns the samples that the agent has recorded, and then new samples.
pub(super) async fn usage_history(
    client: Client,
    filter: UsageFilter,
) -> Result<impl Stream<Item = Reply<Value>>, RelayError> {
    let agent = OperatorClient::new(client.agent(&filter.agent_id));
    let request = UsageHistoryRequest {
        framework_id: filter.framework_id,
        task_id_prefix: filter.task_id_prefix.unwrap_or_default(),
        container_id: filter.container_id.unwrap_or_default(),
        current_only: false,
    };

    Ok(stream::repeat((agent, request)).enumerate().then(
        |(index, (mut agent, mut request))| async move {
            if index > 0 {
                request.current_only = true;
                tokio::time::sleep(SAMPLE_PAUSE).await;
            }
            let history = agent.usage_history(request).await?.into_inner();
            PARSING.run(move || to_json(&history)).await.map_err(RelayError::unreadable)?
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
