//! The operator API over gRPC: the calls of the HTTP API, and reading files as they grow.

use std::pin::Pin;

use futures::stream::Stream;
use http::StatusCode;
use mezzo_access::Caller;
use mezzo_http_server::send_messages;
use mezzo_proto::v1::agent::operator_server::Operator;
use mezzo_proto::v1::agent::{
    Call, FileChunk, ReadFileRequest, Response as OperatorResponse, StatisticsRequest,
    StatisticsResponse, UsageHistoryRequest, UsageHistoryResponse,
};
use tonic::{Request, Response, Status};

use super::Context;
use super::encoding::HttpError;
use super::files::FileError;
use super::operator::invoke;
use super::statistics;

#[derive(Debug)]
pub(super) struct Api {
    context: Context,
}

impl Api {
    pub(super) fn new(context: Context) -> Self {
        Api { context }
    }
}

type Chunks = Pin<Box<dyn Stream<Item = Result<FileChunk, Status>> + Send>>;

#[tonic::async_trait]
impl Operator for Api {
    async fn invoke(&self, request: Request<Call>) -> Result<Response<OperatorResponse>, Status> {
        let caller = Caller::of(request.extensions());
        invoke(&self.context, &caller, request.into_inner(), Response::new)
            .await
            .map_err(http_error_status)
    }

    type ReadFileStream = Chunks;

    async fn read_file(
        &self,
        request: Request<ReadFileRequest>,
    ) -> Result<Response<Chunks>, Status> {
        let caller = Caller::of(request.extensions());
        let _charge = self.context.charge(request.get_ref()).map_err(http_error_status)?;
        let reader = self
            .context
            .files
            .read(&caller, request.into_inner())
            .await
            .map_err(file_error_status)?;

        let chunks = futures::stream::unfold(reader, async |mut reader| {
            let chunk = reader.next().await?;
            Some((chunk.map_err(file_error_status), reader))
        });
        Ok(send_messages(chunks))
    }

    async fn statistics(
        &self,
        request: Request<StatisticsRequest>,
    ) -> Result<Response<StatisticsResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let _charge = self.context.charge(request.get_ref()).map_err(http_error_status)?;
        let answer =
            statistics::task_statistics(&self.context, &caller, request.into_inner()).await;
        answer.map(Response::new).map_err(http_error_status)
    }

    async fn usage_history(
        &self,
        request: Request<UsageHistoryRequest>,
    ) -> Result<Response<UsageHistoryResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let _charge = self.context.charge(request.get_ref()).map_err(http_error_status)?;
        let answer = statistics::usage_history(&self.context, caller, request.into_inner()).await;
        answer.map(Response::new).map_err(http_error_status)
    }
}

pub(super) fn http_error_status(HttpError { code, message }: HttpError) -> Status {
    // HTTP error messages end with a newline.
    let message = message.trim_end();
    match code {
        StatusCode::ACCEPTED => Status::already_exists(message),
        StatusCode::BAD_REQUEST => Status::invalid_argument(message),
        StatusCode::FORBIDDEN => Status::permission_denied(message),
        StatusCode::NOT_FOUND => Status::not_found(message),
        StatusCode::CONFLICT => Status::failed_precondition(message),
        StatusCode::NOT_IMPLEMENTED => Status::unimplemented(message),
        StatusCode::SERVICE_UNAVAILABLE => Status::resource_exhausted(message),
        _ => Status::unknown(message),
    }
}

pub(super) fn file_error_status(error: FileError) -> Status {
    let message = mezzo_telemetry::chain(&error).to_string();
    match error {
        FileError::Incomplete(_)
        | FileError::Path { .. }
        | FileError::Ambiguous { .. }
        | FileError::Pattern(_) => Status::invalid_argument(message),
        FileError::NoTask { .. } | FileError::NoFile { .. } | FileError::NoSandbox { .. } => {
            Status::not_found(message)
        }
        FileError::Denied(_) => Status::permission_denied(message),
        FileError::TooMany(_) => Status::resource_exhausted(message),
        FileError::Refused { .. } => Status::failed_precondition(message),
        FileError::Lost { .. } => Status::data_loss(message),
        FileError::Read { .. } | FileError::Thread(_) => Status::internal(message),
    }
}
