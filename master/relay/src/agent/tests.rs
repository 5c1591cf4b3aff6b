use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use http_body_util::BodyExt;
use mezzo_access::{AgentKey, Credential, Principal};
use mezzo_proto::v1::state;
use tokio::net::TcpListener;

use super::*;
use crate::{Cluster, Registration, TaskRoute};

/// A cluster whose only agent has this address.
#[derive(Debug)]
struct OneAgent(String);

#[tonic::async_trait]
impl Cluster for OneAgent {
    fn agent(&self, id: &str) -> Option<AgentRoute> {
        Some(AgentRoute { address: self.0.clone(), key: AgentKey::new(id, &[7; 32])? })
    }

    fn task(&self, _: &Caller, _: &str, _: &str) -> Option<TaskRoute> {
        None
    }

    fn frameworks(&self, _: &str) -> Vec<Registration> {
        Vec::new()
    }

    async fn state(&self, _: Option<&str>, _: state::Call) -> Result<state::Response, RelayError> {
        Err(RelayError::NoLeader)
    }
}

async fn call(agent: Router, principal: Option<&str>, body: Body) -> Response {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = OneAgent(listener.local_addr().unwrap().to_string());
    tokio::spawn(axum::serve(listener, agent).into_future());
    let relay = Relay::new(Arc::new(cluster), &Credential::new("master", "m1").into(), None, None);
    let request = Request::post("/mezzo.v1.agent.Echo/Connect")
        .header("authorization", "Basic secret")
        .header("cookie", "secret");
    let caller = Caller::new(principal.map(Principal::new), Arc::default());
    relay.call_agent(&caller, "S1", request.body(body).unwrap()).await
}

#[tokio::test]
async fn streams_in_both_directions_and_reports_broken_stream() {
    let (input, chunks) = futures::channel::mpsc::unbounded::<std::io::Result<&str>>();
    let echo = Router::new().fallback(async |body: Body| body);
    let mut output = call(echo, None, Body::from_stream(chunks)).await.into_body();
    for text in ["one", "two"] {
        input.unbounded_send(Ok(text)).unwrap();
        assert_eq!(output.frame().await.unwrap().unwrap().into_data().unwrap(), text);
    }
    input.unbounded_send(Err(std::io::ErrorKind::BrokenPipe.into())).unwrap();
    let status = Status::from_header_map(output.collect().await.unwrap().trailers().unwrap());
    assert_eq!(status.unwrap().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn hostile_agent_gets_no_credential_and_sets_no_header() {
    let agent = Router::new().fallback(async |received: HeaderMap| {
        let forged =
            [("mezzo-leader", "evil:1"), ("set-cookie", "a=b"), ("content-type", "text/html")];
        let forged = HeaderMap::from_iter(
            forged.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
        );
        let received =
            Bytes::from_iter(received.values().flat_map(|value| value.as_bytes().to_vec()));
        let frames =
            [Frame::data(received), Frame::trailers(forged.clone())].map(Ok::<_, Infallible>);
        (forged, Body::new(StreamBody::new(stream::iter(frames))))
    });

    for principal in [None, Some("ops")] {
        let (head, body) = call(agent.clone(), principal, Body::empty()).await.into_parts();
        assert_eq!(Vec::from_iter(head.headers.values()), ["application/grpc"]);
        let body = body.collect().await.unwrap();
        assert!(body.trailers().unwrap().is_empty());
        let received = format!("{:?}", body.to_bytes());
        assert!(!received.contains("secret") && !received.contains("Basic"), "{received}");
        assert_eq!(received.contains("Bearer "), principal.is_some());
    }
}

#[tokio::test]
async fn refuses_request_that_is_not_a_grpc_call() {
    let relay = Relay::new(Arc::new(OneAgent(String::new())), &Identity::default(), None, None);
    let caller = Caller::new(None, Arc::default());
    for request in [
        Request::post("/mezzo.v1.agent.Operator/../admin"),
        Request::post("/mezzo.v1.agent.Operator/%2e%2e"),
        Request::post("/mezzo.v1.agent.Operator/Invoke?a=b"),
        Request::delete("/mezzo.v1.agent.Operator/Invoke"),
    ] {
        let result = relay.send_to_agent(&caller, "S1", request.body(Body::empty()).unwrap()).await;
        assert!(matches!(result, Err(RelayError::UnknownEndpoint)), "{result:?}");
    }
}
