//! The gRPC service `Logs`.

use futures::stream::{BoxStream, try_unfold};
use mezzo_access::Caller;
use mezzo_http_server::send_messages;
use mezzo_proto::v1::agent::logs_server::Logs;
use mezzo_proto::v1::agent::{EndedTasks, EndedTasksRequest, LogPage, LogRequest};
use mezzo_types::FrameworkId;
use tonic::{Request, Response, Status};

use super::Context;
use super::log_reader::LogReader;
use super::operator_grpc::{file_error_status, http_error_status};
use super::statistics::run_blocking;

/// Maximum number of prefixes in a request, because each prefix is compared with each task.
const PREFIXES_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Api(pub(super) Context);

impl Api {
    async fn open(&self, request: Request<LogRequest>, follow: bool) -> Result<LogReader, Status> {
        let caller = Caller::of(request.extensions());
        let _charge = self.0.charge(request.get_ref()).map_err(http_error_status)?;
        let reader = LogReader::open(&self.0.files, &caller, request.into_inner(), follow);
        reader.await.map_err(file_error_status)
    }
}

#[tonic::async_trait]
impl Logs for Api {
    async fn read(&self, request: Request<LogRequest>) -> Result<Response<LogPage>, Status> {
        let mut reader = self.open(request, false).await?;
        reader.read().await.map(Response::new).map_err(file_error_status)
    }

    type FollowStream = BoxStream<'static, Result<LogPage, Status>>;

    async fn follow(
        &self,
        request: Request<LogRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        if request.get_ref().backward || request.get_ref().end.is_some() {
            return Err(Status::invalid_argument("Follow accepts neither backward nor end"));
        }

        let pages = try_unfold(self.open(request, true).await?, |mut reader| async move {
            let page = reader.next().await.map_err(file_error_status)?;
            Ok(page.map(|page| (page, reader)))
        });
        Ok(send_messages(pages))
    }

    async fn list_ended(
        &self,
        request: Request<EndedTasksRequest>,
    ) -> Result<Response<EndedTasks>, Status> {
        let caller = Caller::of(request.extensions());
        let _charge = self.0.charge(request.get_ref()).map_err(http_error_status)?;
        let EndedTasksRequest { framework_id, task_id_prefixes } = request.into_inner();
        if task_id_prefixes.len() > PREFIXES_MAX {
            let message = format!("too many task_id_prefixes: the limit is {PREFIXES_MAX}");
            return Err(Status::invalid_argument(message));
        }

        let framework = FrameworkId::from(&framework_id.unwrap_or_default());
        let view = self.0.view.clone();
        let list = move || view.seen_by(&caller).ended_tasks(&framework, &task_id_prefixes);
        run_blocking(list).await.map(Response::new).map_err(http_error_status)
    }
}
