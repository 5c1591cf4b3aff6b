//! Requests to a URL that a tenant has chosen.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::Duration;

use http::StatusCode;
use http::header::CONTENT_TYPE;
use mezzo_apps_notifications::{AllowedNetworks, TemplateError, WebhookRequest};
use mezzo_permits::NestedPermits;
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

/// Maximum time to resolve a name, and maximum time until the head of the response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent lookups: a quarter of tokio's blocking threads. A further lookup
/// waits, and fails after 10 s.
const LOOKUPS_MAX: usize = 128;
/// The same limit for one role: both URLs of each of its targets.
const ROLE_LOOKUPS_MAX: usize = 20;

static LOOKUPS: LazyLock<NestedPermits<(), Option<String>>> =
    LazyLock::new(|| NestedPermits::new(LOOKUPS_MAX, ROLE_LOOKUPS_MAX));

const USER_AGENT: &str = concat!("mezzo/", env!("CARGO_PKG_VERSION"));

/// A failed request. The libraries' errors quote the URL, so this type keeps none as its source.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum WebhookError {
    #[error("must be a single URL that begins with https:// or http://")]
    Url,
    #[error("the app scheduler could not resolve the host name")]
    Resolve,
    #[error("the address {0} is not public; an administrator can run `mezzo notify allow {0}`")]
    Private(IpAddr),
    #[error("could not connect: {0}")]
    Connect(ErrorKind),
    #[error("TLS failed; check that the masters' machines trust the receiver's certificate")]
    Tls,
    #[error("no answer within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the receiver sent no HTTP response")]
    NoResponse,
    #[error("the receiver answered with a redirect; use the final URL")]
    Redirect,
    #[error("the receiver answered with the status {}", .0.as_u16())]
    Status(StatusCode),
    #[error("no leading master answered, so the heartbeat was left out")]
    NoMaster,
    #[error(transparent)]
    Template(#[from] TemplateError),
}

impl From<reqwest::Error> for WebhookError {
    fn from(error: reqwest::Error) -> Self {
        let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
        let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
        match cause {
            _ if error.is_timeout() => Self::Timeout,
            _ if !error.is_connect() => Self::NoResponse,
            Some(cause) if cause.raw_os_error().is_some() => Self::Connect(cause.kind()),
            _ => Self::Tls,
        }
    }
}

/// A URL with those of its addresses that requests may reach.
pub(crate) struct Webhook {
    url: Url,
    addresses: Vec<SocketAddr>,
}

impl Webhook {
    pub(crate) async fn resolve(
        text: &str,
        role: Option<&str>,
        networks: &AllowedNetworks,
    ) -> Result<Self, WebhookError> {
        let url = Url::parse(text).map_err(|_| WebhookError::Url)?;
        // The parser would join the lines of a file with two URLs.
        if !matches!(url.scheme(), "http" | "https") || text.trim().contains(char::is_whitespace) {
            return Err(WebhookError::Url);
        }

        let host = url.host_str().ok_or(WebhookError::Url)?;
        let port = url.port_or_known_default().ok_or(WebhookError::Url)?;
        let Ok(Some(found)) = timeout(TIMEOUT, look_up(format!("{host}:{port}"), role)).await
        else {
            return Err(WebhookError::Resolve);
        };

        let (addresses, refused): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|address| networks.permits(address.ip()));
        if addresses.is_empty() {
            let lowest = refused.iter().map(SocketAddr::ip).min();
            return Err(lowest.map_or(WebhookError::Resolve, WebhookError::Private));
        }
        Ok(Self { url, addresses })
    }

    pub(crate) fn is_permitted_by(&self, networks: &AllowedNetworks) -> bool {
        self.addresses.iter().any(|address| networks.permits(address.ip()))
    }

    /// Posts `body`, or sends a GET request without a body. Reads only the response's status.
    async fn call(self, body: Option<Vec<u8>>) -> Result<(), WebhookError> {
        // A second lookup, a proxy or a redirect could lead to an address that was not checked.
        let client = Client::builder()
            .tls_backend_preconfigured(tls_config().await?)
            .resolve_to_addrs(self.url.host_str().ok_or(WebhookError::Url)?, &self.addresses)
            .no_proxy()
            .redirect(Policy::none())
            .user_agent(USER_AGENT)
            .timeout(TIMEOUT)
            .build()?;

        let request = match body {
            Some(body) => client.post(self.url).header(CONTENT_TYPE, "application/json").body(body),
            None => client.get(self.url),
        };
        match request.send().await?.status() {
            status if status.is_success() => Ok(()),
            status if status.is_redirection() => Err(WebhookError::Redirect),
            status => Err(WebhookError::Status(status)),
        }
    }
}

/// Makes one attempt. It checks the addresses again, because the owner of a name can change them.
pub(crate) async fn send(
    request: &WebhookRequest,
    networks: &AllowedNetworks,
) -> Result<(), WebhookError> {
    let body = request.body()?;
    Webhook::resolve(&request.url, request.ticket.target.role(), networks).await?.call(body).await
}

/// A silent name server holds the thread beyond the caller's timeout, so the thread has the permit.
async fn look_up(authority: String, role: Option<&str>) -> Option<Vec<SocketAddr>> {
    let permit = LOOKUPS.acquire((), role.map(str::to_owned)).await;
    let lookup = spawn_blocking(move || {
        let _permit = permit;
        authority.to_socket_addrs().map(Vec::from_iter)
    });
    lookup.await.ok()?.ok()
}

async fn tls_config() -> Result<ClientConfig, WebhookError> {
    let loaded = spawn_blocking(|| mezzo_tls::https_config(&[], None)).await;
    loaded.ok().and_then(Result::ok).ok_or(WebhookError::Tls)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::net::TcpSocket;

    use super::*;

    async fn refusal(url: &str) -> Option<WebhookError> {
        Webhook::resolve(url, None, &AllowedNetworks::default()).await.err()
    }

    #[tokio::test]
    async fn refuses_each_spelling_of_a_private_address() {
        for host in ["localhost", "0x7f.1", "2130706433", "1.1.1.1@10.0.0.1", "[::ffff:a00:1]:81"] {
            let refusal = refusal(&format!("http://{host}/")).await;
            assert!(matches!(refusal, Some(WebhookError::Private(_))), "{host}: {refusal:?}");
        }
        assert_eq!(refusal("https://1.1.1.1/").await, None);
    }

    #[tokio::test]
    async fn refuses_other_schemes_and_several_urls() {
        for url in ["", "file:///etc/passwd", "ftp://1.1.1.1/", "http://1.1.1.1/\nhttp://b/"] {
            assert_eq!(refusal(url).await, Some(WebhookError::Url), "{url}");
        }
    }

    #[tokio::test]
    async fn hanging_lookups_delay_only_their_own_role() {
        let mut hanging = Vec::new();
        for _ in 0..ROLE_LOOKUPS_MAX {
            hanging.push(LOOKUPS.acquire((), Some("shop".to_owned())).await);
        }

        let mut own = look_up("1.1.1.1:80".to_owned(), Some("shop")).boxed();
        assert!(futures::poll!(&mut own).is_pending());
        assert!(look_up("1.1.1.1:80".to_owned(), Some("bank")).await.is_some());
        assert!(futures::poll!(&mut own).is_pending());

        hanging.pop();
        assert!(own.await.is_some());
    }

    #[tokio::test]
    async fn connects_to_the_checked_address_without_a_second_lookup() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = closed.local_addr().unwrap();

        let url = format!("http://name.invalid:{}/", address.port()).parse().unwrap();
        let outcome = Webhook { url, addresses: vec![address] }.call(None).await;
        assert_eq!(outcome, Err(WebhookError::Connect(ErrorKind::ConnectionRefused)));
    }
}
