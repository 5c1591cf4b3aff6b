//! The executor gRPC service. Unlike the service that tonic generates, it sends pre-encoded
//! responses: unknown fields of a task must reach the executor, and re-encoding a decoded task
//! would drop them.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt};
use http::{Request, Response};
use mezzo_proto::grpc::CheckedCodec;
use mezzo_proto::v1::executor::{ConnectRequest, executor_server};
use tonic::codegen::{Body, Service, StdError};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Status, Streaming};

use super::executor_grpc::{Api, RawResponse, Responses};

/// The one method of the service.
const CONNECT: &str = "/mezzo.v1.executor.Executor/Connect";

#[derive(Clone, Debug)]
pub(super) struct ExecutorService {
    api: Arc<Api>,
}

impl ExecutorService {
    pub(super) fn new(api: Api) -> Self {
        ExecutorService { api: Arc::new(api) }
    }
}

impl NamedService for ExecutorService {
    const NAME: &'static str = executor_server::SERVICE_NAME;
}

impl<B> Service<Request<B>> for ExecutorService
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let connect = Connect(Arc::clone(&self.api));
        async move {
            if request.uri().path() != CONNECT {
                let message = format!("unknown method '{}'", request.uri().path());
                return Ok(Status::unimplemented(message).into_http());
            }
            let mut grpc = Grpc::new(CheckedCodec::<RawResponse, ConnectRequest>::default());
            Ok(grpc.streaming(connect, request).await)
        }
        .boxed()
    }
}

struct Connect(Arc<Api>);

impl StreamingService<ConnectRequest> for Connect {
    type Response = RawResponse;
    type ResponseStream = Responses;
    type Future = BoxFuture<'static, Result<tonic::Response<Responses>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<ConnectRequest>>) -> Self::Future {
        let api = Arc::clone(&self.0);
        async move { api.connect(request).await }.boxed()
    }
}
