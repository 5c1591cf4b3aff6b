//! Requests from a standby to the leader.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use hyper::client::conn::http1::SendRequest;
use mezzo_access::{SchedulerLeader, Sender, dial};
use tokio::time::timeout;

use crate::Replica;

/// Timeout for the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the head of a response to a standby's own request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Gets `path` from the leader with all permissions. Fails unless the leader is ready.
pub async fn get_from_leader(
    leader: &SchedulerLeader,
    replica: &Replica,
    path: &str,
) -> io::Result<Body> {
    let request = Request::get(path).body(Body::empty()).map_err(io::Error::other)?;
    let client = connect(leader, replica).await?;
    let response =
        timeout(RESPONSE_TIMEOUT, forward(client, leader, Sender::Standby, request)).await??;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("the leader responded with {}", response.status())));
    }
    Ok(response.into_body())
}

/// Opens a connection for one request. Cancel-safe.
pub(crate) async fn connect(
    leader: &SchedulerLeader,
    replica: &Replica,
) -> io::Result<SendRequest<Body>> {
    let connecting = async {
        let stream = dial(&leader.address).await?;
        replica.identity.http1_for_forwarding(replica.kind.server, &leader.address, stream).await
    };
    timeout(CONNECT_TIMEOUT, connecting).await?
}

/// Sends a request to the leader. Both bodies are streamed.
pub(crate) async fn forward(
    mut client: SendRequest<Body>,
    leader: &SchedulerLeader,
    sender: Sender,
    request: Request,
) -> io::Result<Response> {
    let mut outgoing = Request::builder()
        .method(request.method())
        .uri(request.uri().path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, &leader.address);
    for name in [ACCEPT, CONTENT_LENGTH] {
        if let Some(value) = request.headers().get(&name) {
            outgoing = outgoing.header(name, value);
        }
    }
    let mut outgoing = outgoing.body(request.into_body()).map_err(io::Error::other)?;
    outgoing.headers_mut().extend(leader.vouch_for(sender).map_err(io::Error::other)?);

    let mut response = client.send_request(outgoing).await.map_err(io::Error::other)?;
    response.headers_mut().remove(CONNECTION);
    response.headers_mut().remove(TRANSFER_ENCODING);
    Ok(response.map(Body::new))
}
