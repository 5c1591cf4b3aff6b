//! The gRPC service that lists and examines volumes, and removes named volumes.

use std::sync::Arc;

use http::StatusCode;
use mezzo_access::{AuditGuard, Caller, SchedulerKind};
use mezzo_agent_containerizer::disks::{Disks, NamedVolumeError, VolumeUsage};
use mezzo_agent_containerizer::volumes::{VolumeWatches, Volumes};
use mezzo_authorization::Action;
use mezzo_proto::v1::agent::{
    ExamineVolumesRequest, ListVolumesRequest, ListVolumesResponse, RemoveVolumeRequest,
    RemoveVolumeResponse, StoredVolume, VolumeChanges, volumes_server,
};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use super::delivered_files::DeliveredFiles;
use super::encoding::HttpError;
use super::operator_grpc::http_error_status;

/// Maximum size of a request, which suffices for hundreds of task ids.
pub(super) const REQUEST_BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Debug)]
pub(crate) struct VolumeApi {
    disks: Arc<Disks>,
    /// Locked during a removal. A task can block removals, which must not use up the blocking
    /// threads.
    storage: Arc<Mutex<Arc<Volumes>>>,
    delivered_files: DeliveredFiles,
    watches: Arc<VolumeWatches>,
}

impl VolumeApi {
    pub(crate) fn new(
        disks: Arc<Disks>,
        storage: Arc<Volumes>,
        watches: Arc<VolumeWatches>,
    ) -> Self {
        let delivered_files = DeliveredFiles::new(Arc::clone(&storage));
        VolumeApi { disks, delivered_files, watches, storage: Arc::new(Mutex::new(storage)) }
    }

    async fn remove_named(
        &self,
        caller: &Caller,
        role: String,
        name: String,
    ) -> Result<(), Status> {
        // A named volume has no creator that an ACL could name.
        caller
            .check_all(Action::DestroyVolumes)
            .map_err(|denied| http_error_status(denied.into()))?;

        let disks = Arc::clone(&self.disks);
        let storage = Arc::clone(&self.storage).lock_owned().await;
        let removal =
            tokio::task::spawn_blocking(move || disks.remove_named_volume(&storage, &role, &name));
        removal.await.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| {
            let code = match error {
                NamedVolumeError::NotFound { .. } => StatusCode::NOT_FOUND,
                NamedVolumeError::InUse(_) | NamedVolumeError::Removing(_) => StatusCode::CONFLICT,
                NamedVolumeError::Remove(_) => StatusCode::INTERNAL_SERVER_ERROR,
            };
            http_error_status(HttpError { code, message: error.to_string() })
        })
    }
}

#[tonic::async_trait]
impl volumes_server::Volumes for VolumeApi {
    async fn list(
        &self,
        request: Request<ListVolumesRequest>,
    ) -> Result<Response<ListVolumesResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let mut volumes = self.disks.volumes();
        volumes.retain(|volume| caller.may(Action::ViewRoles, Some(&volume.role)));
        let changed = self.delivered_files.changed(&volumes).await;

        let to_proto = |(index, volume): (usize, VolumeUsage)| StoredVolume {
            role: volume.role,
            name: volume.name,
            disk_free_bytes: volume.resource.as_ref().and_then(|disk| self.disks.free_bytes(disk)),
            resource: volume.resource.map(|resource| resource.to_proto()),
            used_bytes: volume.used_bytes,
            needed_bytes: volume.needed_bytes,
            in_use: volume.in_use,
            delivered_files_changed: changed.contains(&index),
        };
        Ok(Response::new(ListVolumesResponse {
            volumes: volumes.into_iter().enumerate().map(to_proto).collect(),
        }))
    }

    async fn remove(
        &self,
        request: Request<RemoveVolumeRequest>,
    ) -> Result<Response<RemoveVolumeResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let RemoveVolumeRequest { role, name } = request.into_inner();
        let audit_guard = AuditGuard::new(&caller, format!("REMOVE_VOLUME {name} of role {role}"));
        let outcome = self.remove_named(&caller, role, name).await;
        audit_guard.log_outcome(&outcome.as_ref().map_err(Status::message));
        outcome.map(|()| Response::new(RemoveVolumeResponse {}))
    }

    async fn examine(
        &self,
        request: Request<ExamineVolumesRequest>,
    ) -> Result<Response<VolumeChanges>, Status> {
        // The answer names files. The app scheduler has no permission for any sandbox.
        let caller = Caller::of(request.extensions());
        if caller.name() != Some(SchedulerKind::APPS.name) {
            let allowed = caller.check_all(Action::AccessSandboxes);
            allowed.map_err(|denied| http_error_status(denied.into()))?;
        }

        let ExamineVolumesRequest { framework_id, task_ids } = request.into_inner();
        let changes = self.watches.examine(&framework_id, &task_ids).await;
        changes.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}
