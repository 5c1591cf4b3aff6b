//! Serves an API with one method over HTTP, in JSON or protobuf, and over gRPC.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{Extensions, header};
use mezzo_http_server::read_body;
use mezzo_master_core::Refusal;
use mezzo_proto::grpc::CheckedCodec;
use mezzo_proto::json::{self, JsonMessage};
use prost::Message;
use tonic::server::Grpc;

use super::refusal::{to_grpc, to_http};
use super::scheduler_http::{Encoding, refuse};
use super::{Context, parse_message};

/// The request of such an API.
pub(super) trait UnaryCall: Sized + Send + 'static {
    type Response: Message + JsonMessage + Send + 'static;

    /// Maximum size of the encoded request.
    const BYTES_MAX: usize;

    fn parse(encoding: Encoding, body: &[u8]) -> Result<Self, Refusal>;

    fn execute(
        self,
        context: &Context,
        extensions: &Extensions,
    ) -> impl Future<Output = Result<Self::Response, Refusal>> + Send;
}

pub(super) async fn over_http<C: UnaryCall>(context: Context, request: Request) -> Response {
    let answer = async {
        let (head, body) = request.into_parts();
        let encoding = Encoding::of_body(&head.headers)?;
        let accepted = Encoding::accepted(&head.headers)?;

        let body = read_body(&head.headers, body, C::BYTES_MAX, &context.limits, &context.budget);
        let body = body.await.map_err(|error| refuse(error.status(), error.to_string()))?;
        let call = body.parse(move |body| C::parse(encoding, &body)).await.map_err(to_http)?;

        let response = call.execute(&context, &head.extensions).await.map_err(to_http)?;
        let body = match accepted {
            Encoding::Json => json::to_vec(&response),
            Encoding::Protobuf => response.encode_to_vec(),
        };
        Ok::<_, Response>(([(header::CONTENT_TYPE, accepted.mime())], body))
    };
    answer.await.into_response()
}

/// Serves the gRPC method. tonic's generated server would decode large calls on the threads of the
/// async runtime.
pub(super) async fn over_grpc<C: UnaryCall>(context: Context, request: Request) -> Response {
    let method = tower::service_fn(move |request| execute_encoded::<C>(context.clone(), request));
    let codec = CheckedCodec::<C::Response, Bytes>::default();
    let mut grpc = Grpc::new(codec).max_decoding_message_size(C::BYTES_MAX);
    grpc.unary(method, request).await.into_response()
}

async fn execute_encoded<C: UnaryCall>(
    context: Context,
    request: tonic::Request<Bytes>,
) -> tonic::Result<tonic::Response<C::Response>> {
    let (_, extensions, message) = request.into_parts();
    let charge = context.budget.charge(message.len())?;
    let call = parse_message(message, charge, |message| C::parse(Encoding::Protobuf, &message));
    let call = call.await.map_err(to_grpc)?;
    call.execute(&context, &extensions).await.map(tonic::Response::new).map_err(to_grpc)
}
