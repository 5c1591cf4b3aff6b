//! Asks an agent what has changed in the volumes of tasks.

use std::time::Duration;

use mezzo_apps_core::Examination;
use mezzo_sdk::v1::agent::{ExamineVolumesRequest, VolumeChanges};
use mezzo_sdk::{Master, OperatorError};
use mezzo_telemetry::chain;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::directory::{Directory, DirectoryError};

/// Time after which the core has stopped waiting for the answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum ExaminationError {
    #[error("no answer within {} s", ANSWER_TIMEOUT.as_secs())]
    Timeout(#[from] Elapsed),
    #[error(transparent)]
    Connect(#[from] DirectoryError),
    #[error(transparent)]
    Request(#[from] OperatorError),
}

/// Returns `None` if another attempt may succeed.
pub(super) async fn ask(
    directory: &Directory,
    master: &Master,
    framework_id: String,
    Examination { agent, tasks, .. }: &Examination,
) -> Option<VolumeChanges> {
    let call = async {
        directory.refresh(master).await?;
        let request = ExamineVolumesRequest { framework_id, task_ids: tasks.clone() };
        Ok(directory.connect(master, agent).await?.examine_volumes(request).await?)
    };

    let doubt = match timeout(ANSWER_TIMEOUT, call).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(changes) => return Some(changes),
        Err(ExaminationError::Request(OperatorError::Refused { code: 501, .. })) => {
            "it has an older version of Mezzo"
        }
        Err(ExaminationError::Request(OperatorError::Refused { code: 401 | 403, .. })) => {
            "it does not admit the app scheduler"
        }
        Err(error) => {
            tracing::debug!(%agent, error = %chain(&error), "could not have volumes examined");
            return None;
        }
    };
    Some(VolumeChanges { doubt: doubt.to_owned(), ..VolumeChanges::default() })
}
