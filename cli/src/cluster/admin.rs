//! Operator commands for agents, machines and roles.

mod agents;
mod evacuation;
mod maintenance;
mod quotas;
mod weights;

use mezzo_sdk::v1::master::{Call, Response, call};

use crate::arguments::Global;
use crate::output::failure::Failure;

pub(crate) use agents::{DrainArguments, deactivate, drain, reactivate};
pub(crate) use maintenance::{MaintenanceCommand, maintenance};
pub(crate) use quotas::{QuotaCommand, quota};
pub(crate) use weights::{WeightsCommand, weights};

/// Returns an operator call in which only the type is set.
fn call_of(kind: call::Type) -> Call {
    Call { r#type: Some(kind as i32), ..Call::default() }
}

async fn invoke(global: &Global, call: Call) -> Result<Response, Failure> {
    let master = global.connect().await?;
    Ok(master.invoke(call).await?)
}
