//! The gRPC service with which the app scheduler has built images kept, copied and removed.

use std::io::ErrorKind;

use mezzo_access::{AuditGuard, Caller, SchedulerKind};
use mezzo_agent_images::{HolderError, KeepError, KeepRequest, KeptImage, KeptImages, PullError};
use mezzo_authorization::Action;
use mezzo_builds::{BuiltImage, EXPENDABLE_IMAGES_MAX, NEEDED_IMAGES_MAX};
use mezzo_proto::v1::agent::{
    self as wire, CopyImageRequest, KeepImageRequest, KeptBlob, ListKeptImagesRequest,
    ListKeptImagesResponse, RemoveKeptImageRequest, RemoveKeptImageResponse,
    SetExpendableImagesRequest, SetExpendableImagesResponse, built_images_server,
};
use mezzo_telemetry::chain;
use mezzo_types::{FrameworkId, IMAGE_HOLDERS_MAX, TaskId};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use super::files::{FileError, Files};
use super::operator_grpc::{file_error_status, http_error_status};
use super::sandbox_layout::SandboxLayout;

/// Maximum size of a request. The largest request lists expendable images.
pub(super) const REQUEST_BYTES_MAX: usize = (EXPENDABLE_IMAGES_MAX + NEEDED_IMAGES_MAX) << 10;

#[derive(Debug)]
pub(super) struct Api {
    pub(super) kept: KeptImages,
    pub(super) files: Files,
}

impl Api {
    async fn keep_layout(
        &self,
        caller: &Caller,
        request: KeepImageRequest,
    ) -> Result<wire::KeptImage, Status> {
        authorize(caller)?;
        let KeepImageRequest { role, name, framework_id, task_id, path, max_bytes } = request;
        let framework = framework_id.as_ref().map(FrameworkId::from);
        let Some(task) = task_id.as_ref().map(TaskId::from) else {
            return Err(file_error_status(FileError::Incomplete("task_id")));
        };

        let location = match self.files.view.locate(caller, framework.as_ref(), &task) {
            Ok(Some(location)) => location,
            Ok(None) => return Err(file_error_status(FileError::NoTask { task })),
            Err(_) => return Err(file_error_status(FileError::Ambiguous { task })),
        };

        // A user of `role` has chosen the task, and must not obtain another role's build.
        if location.role != role {
            return Err(Status::permission_denied(format!(
                "task '{task}' does not have the role '{role}'; build the image in that role"
            )));
        }

        let layout =
            SandboxLayout::new(self.files.clone(), location, path).map_err(file_error_status)?;
        let kept = self.kept.keep(KeepRequest { role, name, max_bytes }, layout).await;
        kept.map(|image| to_wire(&image)).map_err(|error| keep_error_status(&error))
    }

    async fn copy_image(
        &self,
        caller: &Caller,
        request: CopyImageRequest,
    ) -> Result<wire::KeptImage, Status> {
        authorize(caller)?;
        let image = parse(&request.image)?;
        if request.holders.len() > IMAGE_HOLDERS_MAX {
            return Err(Status::invalid_argument(format!(
                "holders has {} entries: name at most {IMAGE_HOLDERS_MAX} agents",
                request.holders.len()
            )));
        }

        let kept = self.kept.copy(image, &request.holders).await;
        kept.map(|image| to_wire(&image)).map_err(|error| keep_error_status(&error))
    }

    async fn remove_image(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        authorize(caller)?;
        let image = parse(name)?;

        let kept = self.kept.clone();
        spawn_blocking(move || kept.remove(&image)).await.map_err(internal)?.map_err(internal)
    }
}

#[tonic::async_trait]
impl built_images_server::BuiltImages for Api {
    async fn keep(
        &self,
        request: Request<KeepImageRequest>,
    ) -> Result<Response<wire::KeptImage>, Status> {
        let caller = Caller::of(request.extensions());
        let request = request.into_inner();
        let description = format!("KEEP_IMAGE {} of role {}", request.name, request.role);

        let audit_guard = AuditGuard::new(&caller, description);
        respond(audit_guard, self.keep_layout(&caller, request).await)
    }

    async fn copy(
        &self,
        request: Request<CopyImageRequest>,
    ) -> Result<Response<wire::KeptImage>, Status> {
        let caller = Caller::of(request.extensions());
        let request = request.into_inner();

        let audit_guard = AuditGuard::new(&caller, format!("COPY_IMAGE {}", request.image));
        respond(audit_guard, self.copy_image(&caller, request).await)
    }

    async fn remove(
        &self,
        request: Request<RemoveKeptImageRequest>,
    ) -> Result<Response<RemoveKeptImageResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let name = request.into_inner().image;

        let audit_guard = AuditGuard::new(&caller, format!("REMOVE_KEPT_IMAGE {name}"));
        let removed = self.remove_image(&caller, &name).await;
        respond(audit_guard, removed.map(|()| RemoveKeptImageResponse {}))
    }

    async fn list(
        &self,
        request: Request<ListKeptImagesRequest>,
    ) -> Result<Response<ListKeptImagesResponse>, Status> {
        authorize(&Caller::of(request.extensions()))?;

        let kept = self.kept.clone();
        let listing = spawn_blocking(move || (kept.list(), kept.disk_bytes()));
        let (images, disk_bytes) = listing.await.map_err(internal)?;
        let images = images.map_err(internal)?.iter().map(to_wire).collect();
        Ok(Response::new(ListKeptImagesResponse { images, disk_bytes }))
    }

    async fn set_expendable(
        &self,
        request: Request<SetExpendableImagesRequest>,
    ) -> Result<Response<SetExpendableImagesResponse>, Status> {
        authorize(&Caller::of(request.extensions()))?;
        let SetExpendableImagesRequest { images, needed_images } = request.into_inner();
        let images = images.iter().map(|name| parse(name)).collect::<Result<_, _>>()?;
        // A definition may name an image that no agent could have.
        let needed = needed_images.iter().filter_map(|name| name.parse().ok()).collect();

        let kept = self.kept.clone();
        let keeps_all = spawn_blocking(move || kept.set_expendable(images, needed)).await;
        let keeps_all = keeps_all.map_err(internal)?.map_err(internal)?;
        Ok(Response::new(SetExpendableImagesResponse { keeps_all }))
    }
}

/// Admits the app scheduler by its principal. A permission would not do: the ACLs of existing
/// clusters lack it, and their grant for schedulers also covers the service scheduler.
fn authorize(caller: &Caller) -> Result<(), Status> {
    if caller.name() == Some(SchedulerKind::APPS.name) {
        return Ok(());
    }
    caller.check(Action::PruneImages, None).map_err(|denied| http_error_status(denied.into()))
}

fn parse(name: &str) -> Result<BuiltImage, Status> {
    name.parse::<BuiltImage>().map_err(|error| Status::invalid_argument(error.to_string()))
}

fn respond<T>(audit_guard: AuditGuard, outcome: Result<T, Status>) -> Result<Response<T>, Status> {
    audit_guard.log_outcome(&outcome.as_ref().map_err(|status| status.message()));
    outcome.map(Response::new)
}

fn to_wire(image: &KeptImage) -> wire::KeptImage {
    wire::KeptImage {
        image: image.name().to_string(),
        architecture: image.architecture().to_owned(),
        blobs: image.blobs().map(|(digest, size_bytes)| KeptBlob { digest, size_bytes }).collect(),
    }
}

/// Chooses the codes that the SDK documents. UNAVAILABLE would blame this agent for its holders.
fn keep_error_status(error: &KeepError) -> Status {
    let message = chain(error).to_string();
    match error {
        KeepError::Read { source, .. } if source.kind() == ErrorKind::NotFound => {
            Status::not_found(message)
        }
        KeepError::Download(PullError::Holder(HolderError::Missing | HolderError::NoHolders)) => {
            Status::not_found(message)
        }
        KeepError::Name(_)
        | KeepError::Manifest(_)
        | KeepError::Read { .. }
        | KeepError::WrongContent { .. } => Status::invalid_argument(message),
        KeepError::TooLarge { .. } => Status::failed_precondition(message),
        KeepError::DiskFull { .. }
        | KeepError::Displaced { .. }
        | KeepError::TooManyBlobs { .. } => Status::resource_exhausted(message),
        KeepError::Download(_) | KeepError::Store(_) => Status::internal(message),
    }
}

fn internal(error: impl std::error::Error) -> Status {
    Status::internal(chain(&error).to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_access::Principal;
    use mezzo_authorization::CLUSTER_ACLS;

    use super::*;

    #[test]
    fn admits_only_the_app_scheduler_and_administrators() {
        let admits = |name: &str| {
            let acls = Arc::new(CLUSTER_ACLS.parse().unwrap());
            authorize(&Caller::new(Some(Principal::new(name)), acls)).is_ok()
        };

        assert!(admits("marathon") && admits("admin/ann"));
        for name in ["services", "agent/a1", "router/r1", "bob"] {
            assert!(!admits(name), "{name}");
        }
    }
}
