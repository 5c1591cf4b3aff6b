//! `mezzo ui`: prints a link to the web interface that logs in once.

use std::error::Error;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use mezzo_sdk::{Identity, ServerKind};
use serde::Deserialize;

use crate::arguments::Global;
use crate::failure::{Failure, note};
use crate::output::{Format, print_text};

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
struct Answer {
    /// `None` in a cluster without authentication.
    ticket: Option<String>,
}

pub(crate) async fn print_link(global: &Global) -> Result<(), Failure> {
    let (master, identity) = (global.connect().await?, global.identity()?);
    let address = master.address();
    let answer = tokio::time::timeout(TIMEOUT, request_ticket(&identity, address)).await;
    let answer = answer.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
        Failure::from_error(
            format!("could not get a login link from the master at {address}"),
            &*error,
        )
    })?;
    if let Some(ca) = global.identity.tls_ca.as_ref().filter(|_| global.output == Format::Table) {
        note(&format!("your browser must trust the certificate authority in {}", ca.display()));
    }
    let scheme = if identity.is_encrypted() { "https" } else { "http" };
    // Browsers do not send the fragment, so a preview of the link does not use the ticket up.
    let fragment = answer.ticket.map(|ticket| format!("#ticket={ticket}")).unwrap_or_default();
    let url = format!("{scheme}://{address}/ui/{fragment}");
    print_text(&match global.output {
        Format::Json => format!("{}\n", serde_json::json!([{ "url": url }])),
        Format::Table => format!("{url}\n"),
    })
}

async fn request_ticket(
    identity: &Identity,
    address: &str,
) -> Result<Answer, Box<dyn Error + Send + Sync>> {
    let stream =
        identity.secure(ServerKind::Master, address, mezzo_access::dial(address).await?).await?;
    let (mut client, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut request = Request::post("/ui/api/tickets").header(header::HOST, address);
    if let Some(authorization) = identity.auth_header().header() {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    let (head, body) = client.send_request(request.body(String::new())?).await?.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
    if !head.status.is_success() {
        return Err(String::from_utf8_lossy(&body).trim().into());
    }
    Ok(serde_json::from_slice(&body)?)
}
