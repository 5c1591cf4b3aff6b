//! The refusals of operations on the Compose services of release 0.2, until they are migrated.

use std::sync::Arc;

use mezzo_apps_model::{App, VolumeKey};

use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{OperationError, TransferError};

/// The snapshots of such a service would no longer fit once its volumes have passed to the project.
pub(super) fn check_apps(apps: &[&Arc<App>]) -> Result<(), OperationError> {
    match apps.iter().find(|app| app.predates_mounts()) {
        Some(service) => Err(OperationError::NotCarriedOver(service.id.clone())),
        None => Ok(()),
    }
}

/// Fails if such a service still has the data of a project's name.
pub(super) fn check_name(key: &VolumeKey, workloads: &Workloads) -> Result<(), TransferError> {
    for app in workloads.within(&key.project).map(Workload::app) {
        let has_volume = app.persistent_volumes().any(|(name, _)| *name == key.name);
        if has_volume && app.predates_mounts() && app.volume_project() == key.project {
            return Err(TransferError::NotCarriedOver { key: key.clone(), app: app.id.clone() });
        }
    }
    Ok(())
}
