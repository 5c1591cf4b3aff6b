//! Operator calls that return information about the master process: health, version, metrics and
//! address.

use mezzo_master_core::Refusal;
use mezzo_proto::v1;
use mezzo_proto::v1::master::Response;
use mezzo_proto::v1::master::call::Type;
use mezzo_proto::v1::master::response::{GetHealth, GetMaster, GetMetrics, GetVersion};
use mezzo_telemetry::Metrics;

use super::{MESOS_VERSION, unsupported};
use crate::api::Context;
use crate::api::metrics::scrape;

/// Answers GET_HEALTH, GET_VERSION, GET_METRICS or GET_MASTER.
pub(super) async fn answer(context: &Context, kind: Type) -> Result<Response, Refusal> {
    let empty = Response::default();
    let response = match kind {
        Type::GetHealth => {
            let healthy = context.store.check_disk_space().is_ok();
            Response { get_health: Some(GetHealth { healthy }), ..empty }
        }
        Type::GetVersion => Response { get_version: Some(version()), ..empty },
        Type::GetMetrics => {
            let metrics = scrape(&context.metrics, to_proto).await?;
            Response { get_metrics: Some(GetMetrics { metrics }), ..empty }
        }
        Type::GetMaster => Response {
            get_master: Some(GetMaster {
                master_info: Some((*context.master_info).clone()),
                start_time: Some(context.start_time),
                elected_time: Some(context.elected_time),
            }),
            ..empty
        },
        other => return Err(unsupported(other)),
    };
    Ok(response)
}

fn version() -> GetVersion {
    GetVersion {
        version_info: v1::VersionInfo { version: MESOS_VERSION.to_owned(), ..Default::default() },
    }
}

fn to_proto(metrics: &Metrics) -> Vec<v1::Metric> {
    metrics
        .snapshot()
        .into_iter()
        .map(|(name, value)| v1::Metric { name, value: Some(value) })
        .collect()
}
