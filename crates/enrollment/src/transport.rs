//! Sends a request to the leading master.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use mezzo_access::{Fingerprint, Identity, ServerKind, dial};
use mezzo_discovery::{Address, Detector};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::{self, CertificateError};
use tokio_util::either::Either;

use crate::error::Cause;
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
        for address in self.detector.candidates().await? {
            match self.open_through(address, path, body).await {
                Ok(body) => return Ok(body),
                Err(error @ EnrollmentError::Refused { .. }) if !error.is_temporary() => {
                    return Err(error);
                }
                Err(error) if failure.is_temporary() => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn open_through(
        &self,
        mut address: Address,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Incoming> {
        // Follow one redirect. A longer chain means that the masters disagree about the leader.
        for _ in 0..2 {
            let response = self.post(address.as_str(), path, body).await;
            let (head, body) = response.map_err(|cause| explain(&address, cause))?.into_parts();
            let location = head.headers.get(LOCATION).and_then(|location| location.to_str().ok());
            match location.and_then(Address::from_location) {
                Some(leader) => address = leader,
                None if head.status.is_success() => return Ok(body),
                None => {
                    let message = String::from_utf8_lossy(&read(body).await?).trim().to_owned();
                    return Err(EnrollmentError::Refused { status: head.status, message });
                }
            }
        }
        Err(EnrollmentError::NoLeader)
    }

    async fn post(
        &self,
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
        let mut sender = timeout(CONNECT_TIMEOUT, self.connect(address)).await??;
        Ok(timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await??)
    }

    async fn connect(&self, address: &str) -> io::Result<SendRequest<Full<Bytes>>> {
        let stream = dial(address).await?;
        let stream = match &self.trust {
            Trust::Identity(identity) => {
                identity.secure(ServerKind::Master, address, stream).await?
            }
            Trust::Pinned(ca) => Either::Right(Box::new(pinned::connect(*ca, stream).await?)),
        };
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The task ends with the response, which also reports the connection's errors.
        tokio::spawn(connection);
        Ok(sender)
    }
}

async fn read(body: Incoming) -> Result<Bytes> {
    let reading = timeout(RESPONSE_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect());
    let body = reading.await.map_err(EnrollmentError::response)?;
    Ok(body.map_err(EnrollmentError::Response)?.to_bytes())
}

/// Distinguishes a false master and a wrong clock from an outage.
fn explain(address: &Address, cause: Cause) -> EnrollmentError {
    use CertificateError::{ExpiredContext, NotValidYetContext};
    use rustls::Error::{InvalidCertificate, InvalidMessage};

    let address = address.to_string();
    let inner = cause.downcast_ref().and_then(io::Error::get_ref);
    match inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()).cloned() {
        Some(source @ InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. })) => {
            EnrollmentError::Clock { address, source }
        }
        Some(source @ (InvalidCertificate(_) | InvalidMessage(_))) => {
            EnrollmentError::FalseMaster { address, source }
        }
        _ => EnrollmentError::Unreachable { address, source: cause },
    }
}
