//! The HTTP client for the app scheduler and the service scheduler.

mod client;
mod location;

use mezzo_access::SchedulerKind;
pub(crate) use mezzo_sdk::scheduler_candidates as candidates;
use mezzo_sdk::v1::master::response::GetFrameworks;
use serde::de::DeserializeOwned;

pub(crate) use self::client::{Client, Refusal, RequestError};
use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::findings::in_time;

/// Gets a list from a scheduler. The list is empty if the cluster has no such scheduler.
pub(crate) async fn list<T: DeserializeOwned>(
    global: &Global,
    frameworks: &GetFrameworks,
    kind: &'static SchedulerKind,
    path: &str,
) -> Result<Vec<T>, Failure> {
    if candidates(kind, frameworks).is_empty() {
        return Ok(Vec::new());
    }
    let request = async { Ok(Client::new(global, kind, None).await?.get(path).await?) };
    in_time(&format!("the {kind}"), request).await
}
