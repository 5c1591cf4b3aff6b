//! Finds out why a request to the masters failed, by sending a plaintext HTTP request (a probe) to
//! each master.
//!
//! The gRPC error of the failed request is not enough. It does not reveal that a master requires
//! TLS, or which masters are down when no leader can be elected.
//!
//! Also suggests similar names for an app or a task that was not found.

use std::time::Duration;

use futures::future::join_all;
use mezzo_discovery::Detector;
use mezzo_sdk::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::app::suggest_name;
use crate::arguments::Global;
use crate::output::failure::Failure;

/// Time limit for looking up and probing the masters. It is short because the user has already
/// waited for the failed request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes to read from a response; enough for the error that a TLS port returns to
/// a plaintext request.
const RESPONSE_BYTES_MAX: usize = 512;

/// The result of a plaintext request to a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Probe {
    Responds,
    RequiresTls,
    NoResponse,
}

/// Returns a more helpful failure if the cluster's state explains `failure`, and otherwise
/// `failure` itself.
pub(crate) async fn diagnose(global: &Global, failure: Failure) -> Failure {
    if let Some(name) = failure.unknown_name()
        && let Ok(Some(hint)) = timeout(PROBE_TIMEOUT, suggest_name(global, name)).await
    {
        return failure.hint(hint);
    }

    if !failure.is_master_unavailable() {
        return failure;
    }
    let (Ok(identity), Ok(detector)) = (global.identity(), Detector::parse(&global.master)) else {
        return failure;
    };
    let Ok(Ok(addresses)) = timeout(PROBE_TIMEOUT, detector.candidates()).await else {
        return failure;
    };

    let probes = addresses.iter().map(|address| probe(address.to_string()));
    let masters = join_all(probes).await;
    if failure.error_code() == Some(ErrorCode::NoLeader) {
        return no_leader(&masters);
    }

    match masters.iter().find(|(_, probe)| *probe == Probe::RequiresTls) {
        Some((address, _)) if !identity.is_encrypted() => {
            Failure::new(format!("the master at {address} requires TLS")).hint(
                "set --tls-ca, --tls-cert and --tls-key, or use `mezzo login`; --master and \
                 MEZZO_MASTER turn the current context off",
            )
        }
        _ => failure,
    }
}

/// Sends a plaintext request to a master. Returns the address with the result.
async fn probe(address: String) -> (String, Probe) {
    let exchange = async {
        let mut stream = TcpStream::connect(&address).await?;
        let request =
            format!("GET /health HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::with_capacity(RESPONSE_BYTES_MAX);
        stream.read_buf(&mut response).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&response).into_owned())
    };

    let tls_header = format!("{}: {}", ErrorCode::HEADER, ErrorCode::TlsRequired.as_str());
    let probe = match timeout(PROBE_TIMEOUT, exchange).await {
        Ok(Ok(response)) if response.lines().any(|line| line == tls_header) => Probe::RequiresTls,
        Ok(Ok(response)) if !response.is_empty() => Probe::Responds,
        _ => Probe::NoResponse,
    };
    (address, probe)
}

/// Builds the error for a cluster without a leader, naming the masters that do not respond.
/// `masters` holds the probe result for each address in `--master`. The real member list is
/// unavailable, because only a leader can return it.
fn no_leader(masters: &[(String, Probe)]) -> Failure {
    let unresponsive = masters.iter().filter(|(_, probe)| *probe == Probe::NoResponse);
    let unresponsive = Vec::from_iter(unresponsive.map(|(address, _)| address.as_str()));
    if unresponsive.is_empty() {
        return Failure::new("no leader, although every master in --master responds").hint(
            "try again; if the error remains, list all masters in --master, and check that they can reach each other",
        );
    }

    let verb = if unresponsive.len() == 1 { "does" } else { "do" };
    Failure::new(format!(
        "no leader: {} of {} masters {verb} not respond ({})",
        unresponsive.len(),
        masters.len(),
        unresponsive.join(", ")
    ))
    .hint("start the missing masters; electing a leader needs a majority")
}
