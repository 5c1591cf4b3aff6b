//! HTTP and HTTPS downloads.
//!
//! As with curl, the agent's environment variables `http_proxy`, `https_proxy`, `all_proxy` and
//! `no_proxy` select the proxy. A user name and a password in the URL are sent as Basic
//! authentication.

use std::error::Error;
use std::io::{self, Read};
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Buf, Bytes};
use mezzo_agent_images::{LookupLimits, NameResolver, https_config};
use reqwest::redirect::Policy;
use reqwest::{Client, Response};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

use crate::Context;
use crate::error::FetchFault;
use crate::pace::SpeedCheck;

/// Maximum number of redirects.
const REDIRECTS_MAX: u32 = 10;

/// Interval at which a wait for the server checks whether the fetch was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The limits on name lookups. All fetches share them, because a lookup can outlive its fetch.
static LOOKUPS: LazyLock<LookupLimits> = LazyLock::new(LookupLimits::default);

/// A response body with blocking reads. Read errors wrap [`FetchFault`]s.
pub(crate) struct WebResponse<'a> {
    context: &'a Context<'a>,
    /// Always `Some`, until `drop` takes the runtime to shut it down in the background.
    runtime: Option<Runtime>,
    response: Response,
    speed_check: SpeedCheck,
    /// Bytes that were received but not read yet.
    buffered: Bytes,
}

impl<'a> WebResponse<'a> {
    /// Requests `url` and waits for the response head.
    pub(crate) fn get(url: &str, context: &'a Context<'a>) -> Result<WebResponse<'a>, FetchFault> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| FetchFault::Request(error.to_string()))?;

        let request = async { client()?.get(url).send().await.map_err(request_fault) };
        let request = LOOKUPS.run(&context.tenant.principal, &context.tenant.role, request);
        let response = match runtime.block_on(with_stall_timeout(context, request)) {
            Ok(response) if response.status().is_success() => Ok(response),
            Ok(response) => Err(FetchFault::Status { status: response.status().as_u16() }),
            Err(FetchFault::Stalled { seconds }) => Err(FetchFault::NoAnswer { seconds }),
            Err(fault) => Err(fault),
        };
        let response = match response {
            Ok(response) => response,
            Err(fault) => {
                runtime.shutdown_background();
                return Err(fault);
            }
        };

        let speed_check =
            SpeedCheck::new(context.limits.stall_timeout, context.limits.minimum_speed);
        Ok(WebResponse {
            context,
            runtime: Some(runtime),
            response,
            speed_check,
            buffered: Bytes::new(),
        })
    }

    /// Waits for the next chunk of the body. Returns `None` at the end.
    fn next(&mut self) -> Result<Option<Bytes>, FetchFault> {
        let Some(runtime) = &self.runtime else { return Ok(None) };
        let start = Instant::now();
        let chunk = async { self.response.chunk().await.map_err(request_fault) };
        let chunk = runtime.block_on(with_stall_timeout(self.context, chunk))?;
        if let Some(bytes) = &chunk {
            self.speed_check.record(start.elapsed(), bytes.len() as u64)?;
        }
        Ok(chunk)
    }
}

impl Read for WebResponse<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.buffered.is_empty() {
            match self.next().map_err(io::Error::other)? {
                Some(bytes) => self.buffered = bytes,
                None => return Ok(0),
            }
        }
        let length = self.buffered.len().min(buffer.len());
        self.buffered.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Drop for WebResponse<'_> {
    fn drop(&mut self) {
        // Do not wait: a DNS lookup can take long and cannot be interrupted.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns the HTTP client, which is shared because building it loads the system's CA certificates.
fn client() -> Result<&'static Client, FetchFault> {
    static CLIENT: LazyLock<Result<Client, Box<dyn Error + Send + Sync>>> = LazyLock::new(|| {
        let tls = https_config(&[], None)?;
        Client::builder()
            .tls_backend_preconfigured(tls)
            .dns_resolver(NameResolver)
            .redirect(Policy::limited(REDIRECTS_MAX as usize))
            // Send no `Referer` header: it would reveal the original URL, which may contain a
            // token, to the target of a redirect.
            .referer(false)
            // Do not pool connections: each fetch has its own runtime, and a connection cannot
            // outlive its runtime.
            .pool_max_idle_per_host(0)
            .user_agent(concat!("mezzo-agent/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(Box::from)
    });
    CLIENT.as_ref().map_err(|error| FetchFault::Request(error.to_string()))
}

/// Awaits `work` until the stall timeout expires or the fetch is cancelled.
async fn with_stall_timeout<T>(
    context: &Context<'_>,
    work: impl Future<Output = Result<T, FetchFault>>,
) -> Result<T, FetchFault> {
    let stall = context.limits.stall_timeout;
    let deadline = Instant::now() + stall;
    let mut work = pin!(work);

    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        tokio::select! {
            // Cancel-safe: `work` is pinned outside the loop, so it keeps its progress if the
            // `sleep` finishes first.
            result = &mut work => return result,
            () = sleep(remaining.min(CANCEL_POLL_INTERVAL)) => context.check_cancelled()?,
        }
        if Instant::now() >= deadline {
            return Err(FetchFault::Stalled { seconds: stall.as_secs() });
        }
    }
}

/// Converts an error of the HTTP client to a `FetchFault`, whose message is meant for the task's
/// owner.
fn request_fault(error: reqwest::Error) -> FetchFault {
    if error.is_redirect() {
        return FetchFault::Redirects { limit: REDIRECTS_MAX };
    }

    // Report the innermost cause. The outer errors only say that a request failed, and repeat the
    // URL.
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        if source.to_string() == "dns error" {
            return FetchFault::HostNotFound;
        }
        cause = source;
    }
    FetchFault::Request(cause.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a TLS 1.2 record with one handshake message.
    fn record(kind: u8, body: &[u8]) -> Vec<u8> {
        let length = u8::try_from(body.len()).unwrap();
        [[22, 3, 3, 0, length + 4, kind, 0, 0, length].as_slice(), body].concat()
    }

    /// The fake server needs no private key, because a TLS 1.2 client verifies the certificate
    /// chain before it checks the server's signature.
    #[tokio::test]
    async fn rejects_server_with_too_many_certificates() {
        let hello = [[3, 3].as_slice(), &[1; 32], &[0, 0xc0, 0x2b, 0, 0, 4, 0, 23, 0, 0]].concat();
        let chain = [vec![0, 0, 51 * 4], [0, 0, 1, b'0'].repeat(51)].concat();
        let key = [[3, 0, 29, 32].as_slice(), &[1; 32], &[8, 7, 0, 64], &[1; 64]].concat();
        let flight = [record(2, &hello), record(11, &chain), record(12, &key), record(14, &[])];

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream.write_all(&flight.concat()).await.unwrap();
            stream
        };

        let (_stream, response) = tokio::join!(serving, client().unwrap().get(url).send());
        let error = format!("{:?}", response.unwrap_err());
        assert!(error.contains("sent 50 CA certificates"), "{error}");
    }
}
