//! Checks the connection to each master, and compares the clocks.

use std::error::Error;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use hyper::{Request, StatusCode, header};
use mezzo_discovery::Detector;
use mezzo_health::{Check, Finding, Level};
use mezzo_sdk::{Identity, ServerKind};
use tokio::net::TcpStream;

use crate::output::failure::Failure;
use crate::output::findings::{ReportFailure, in_time};
use crate::output::quantity::age;

const MASTERS: Check = Check("masters");
const CLOCK: Check = Check("clock");

/// Smallest difference between clocks that is reported. The header `Date` has whole seconds, and
/// servers cache it.
const SKEW_WARNING: Duration = Duration::from_secs(10);
/// Difference that tokens no longer tolerate.
const SKEW_ERROR: Duration = Duration::from_secs(60);

/// The smallest difference between a master's clock and this machine's clock that explains a
/// response.
struct Skew {
    master: String,
    amount: Duration,
    direction: &'static str,
}

/// Checks all `masters`, which have the format of `--master`.
pub(super) async fn check(masters: &str, identity: &Identity) -> Vec<Finding> {
    let lookup = async {
        let detector = Detector::parse(masters).map_err(|error| Failure::of(&error))?;
        detector.candidates().await.map_err(|error| Failure::of(&error))
    };
    let addresses = match in_time("DNS or ZooKeeper", lookup).await {
        Ok(addresses) => addresses,
        Err(failure) => return vec![MASTERS.failed(Level::Error, &failure, "correct --master")],
    };

    let mut findings = Vec::new();
    let mut skews = Vec::new();
    for result in join_all(addresses.iter().map(|address| probe(address.as_str(), identity))).await
    {
        match result {
            Ok(skew) => skews.push(skew),
            Err(finding) => findings.push(finding),
        }
    }

    if !skews.is_empty() {
        let reached = Vec::from_iter(skews.iter().map(|skew| skew.master.as_str()));
        findings.push(MASTERS.ok(format!("this machine reaches {}", reached.join(", "))));
    }
    findings.push(clock(&skews));
    findings
}

async fn probe(address: &str, identity: &Identity) -> Result<Skew, Finding> {
    let failure =
        |error: &dyn Error| Failure::from_error(format!("could not talk to {address}"), error);
    let dial = async { mezzo_access::dial(address).await.map_err(|error| failure(&error)) };
    let stream = in_time(address, dial).await.map_err(|failure| {
        MASTERS.failed(
            Level::Error,
            &failure,
            "start that master, open its port in the firewalls, or correct its address",
        )
    })?;

    let request =
        async { measure_skew(address, identity, stream).await.map_err(|error| failure(&*error)) };
    let remedy = if identity.is_encrypted() {
        "check that both machines use TLS with the same --tls-ca, and that their clocks agree"
    } else {
        "if the master uses TLS, set --tls-ca, --tls-cert and --tls-key"
    };
    in_time(address, request)
        .await
        .map_err(|failure| MASTERS.failed(Level::Error, &failure, remedy))
}

/// The reason why a response does not show the master's time.
#[derive(Debug, thiserror::Error)]
enum ResponseError {
    #[error("the master refused the request")]
    Refused,
    #[error("the response has no date")]
    NoDate,
}

/// Requests `/health`, which followers serve too, and reads the header `Date`.
async fn measure_skew(
    address: &str,
    identity: &Identity,
    stream: TcpStream,
) -> Result<Skew, Box<dyn Error>> {
    let sent = SystemTime::now();
    let mut client = identity.http1(ServerKind::Master, address, stream).await?;
    let request = Request::get("/health").header(header::HOST, address).body(String::new())?;
    let response = client.send_request(request).await?;
    if response.status() == StatusCode::BAD_REQUEST {
        return Err(ResponseError::Refused.into());
    }

    let date = response.headers().get(header::DATE).ok_or(ResponseError::NoDate)?;
    let date = httpdate::parse_http_date(date.to_str()?)?;
    // A slow response must not look like a wrong clock, so every date during the exchange counts as
    // exact.
    let (amount, direction) = match sent.duration_since(date) {
        Ok(amount) => (amount, "ahead of"),
        Err(_) => (date.duration_since(SystemTime::now()).unwrap_or_default(), "behind"),
    };
    Ok(Skew { master: address.to_owned(), amount, direction })
}

fn clock(skews: &[Skew]) -> Finding {
    let Some(Skew { master, amount, direction }) = skews.iter().max_by_key(|skew| skew.amount)
    else {
        return CLOCK.skipped("no master has answered");
    };

    let message =
        format!("this machine is {} {direction} the master {master}", age(amount.as_secs_f64()));
    let remedy = "synchronize both clocks, for example with `timedatectl set-ntp true`";
    if *amount >= SKEW_ERROR {
        CLOCK.error(format!("{message}, so tokens and certificates can be rejected"), remedy)
    } else if *amount >= SKEW_WARNING {
        CLOCK.warning(message, remedy)
    } else {
        CLOCK.ok(format!("within {} s of the masters", SKEW_WARNING.as_secs()))
    }
}
