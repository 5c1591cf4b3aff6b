//! Sends a request to the leading master.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use mezzo_access::{Fingerprint, Identity, ServerKind, dial};
use mezzo_discovery::{Address, Detector, Dialer, Search};
use mezzo_net::start_http1;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls;

use crate::error::Cause;
use crate::validity::is_outside_period;
use crate::{EnrollmentError, pinned};

/// Maximum size of a response: the list of 100,000 machines.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than the leader waits for a master to leave the Raft group.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a call looks for the leader; enough for several elections.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

type Result<T> = std::result::Result<T, EnrollmentError>;

/// The means by which a client recognises a master.
#[derive(Debug)]
pub(crate) enum Trust {
    Identity(Identity),
    /// The fingerprint in a token. The client is anonymous.
    Pinned(Fingerprint),
}

#[derive(Debug)]
pub(crate) struct Transport {
    trust: Trust,
    detector: Detector,
}

impl Transport {
    pub(crate) fn new(trust: Trust, master: &str) -> Result<Self> {
        Ok(Self { trust, detector: Detector::parse(master)? })
    }

    /// Makes a call, and repeats it after temporary errors.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T> {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        loop {
            match self.call_once(path, body).await {
                Err(error) if error.is_temporary() && Instant::now() < deadline => {}
                outcome => return outcome,
            }
            sleep(SEARCH_PAUSE).await;
        }
    }

    pub(crate) async fn call_once<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T> {
        let response = read(self.open(path, body).await?).await?;
        serde_json::from_slice(&response).map_err(EnrollmentError::response)
    }

    /// Tries each master once, and returns the body of the leader's response.
    pub(crate) async fn open(&self, path: &str, body: &impl Serialize) -> Result<Incoming> {
        let mut failure = EnrollmentError::NoLeader;
        let mut search = Search::single_round(self.detector.candidates().await?);
        let mut dialer = Dialer::new(|address: Address| async move {
            timeout(CONNECT_TIMEOUT, self.connect(address.as_str())).await?
        });

        while let Some((address, connection)) = dialer.next(&mut search).await {
            let posting = async { self.post(connection?, address.as_str(), path, body).await };
            let error = match posting.await {
                Ok(response) if response.status().is_success() => return Ok(response.into_body()),
                Ok(response) if response.status().is_redirection() => {
                    search.refused(redirect_target(&response));
                    continue;
                }
                Ok(response) => refusal(response).await,
                Err(cause) => explain(&address, cause),
            };

            match error {
                EnrollmentError::Refused { .. } if !error.is_temporary() => return Err(error),
                _ if failure.is_temporary() => failure = error,
                _ => {}
            }
        }
        Err(failure)
    }

    async fn post(
        &self,
        mut sender: SendRequest<Full<Bytes>>,
        address: &str,
        path: &str,
        body: &impl Serialize,
    ) -> std::result::Result<Response<Incoming>, Cause> {
        let mut request =
            Request::post(path).header(HOST, address).header(CONTENT_TYPE, "application/json");
        if let Trust::Identity(identity) = &self.trust
            && let Some(authorization) = identity.auth_header().header()
        {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(serde_json::to_vec(body)?.into())?;
        Ok(timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await??)
    }

    async fn connect(&self, address: &str) -> io::Result<SendRequest<Full<Bytes>>> {
        let stream = dial(address).await?;
        match &self.trust {
            Trust::Identity(identity) => identity.http1(ServerKind::Master, address, stream).await,
            Trust::Pinned(ca) => start_http1(pinned::connect(*ca, stream).await?).await,
        }
    }
}

fn redirect_target(response: &Response<Incoming>) -> Option<Address> {
    Address::from_location(response.headers().get(LOCATION)?.to_str().ok()?)
}

async fn refusal(response: Response<Incoming>) -> EnrollmentError {
    let status = response.status();
    match read(response.into_body()).await {
        Ok(text) => {
            let message = String::from_utf8_lossy(&text).trim().to_owned();
            EnrollmentError::Refused { status, message }
        }
        Err(error) => error,
    }
}

async fn read(body: Incoming) -> Result<Bytes> {
    let reading = timeout(RESPONSE_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect());
    let body = reading.await.map_err(EnrollmentError::response)?;
    Ok(body.map_err(EnrollmentError::Response)?.to_bytes())
}

/// Distinguishes a false master and a wrong clock from an outage.
fn explain(address: &Address, cause: Cause) -> EnrollmentError {
    use rustls::Error::{InvalidCertificate, InvalidMessage};

    let address = address.to_string();
    let inner = cause.downcast_ref().and_then(io::Error::get_ref);
    match inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()).cloned() {
        Some(source) if is_outside_period(&source) => EnrollmentError::Clock { address, source },
        Some(source @ (InvalidCertificate(_) | InvalidMessage(_))) => {
            EnrollmentError::FalseMaster { address, source }
        }
        _ => EnrollmentError::Unreachable { address, source: cause },
    }
}
