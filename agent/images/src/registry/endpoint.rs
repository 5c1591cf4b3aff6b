//! Requests to one registry or mirror.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, HeaderMap, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Identity, Method, RequestBuilder, Response, StatusCode, Url};
use tokio::sync::Mutex;

use super::credentials::Keychain;
use super::error::{HostsError, HostsFault, RegistryFault};
use super::hosts::{Capability, HostSettings, is_loopback};
use super::login::Session;
use crate::https_config;
use crate::lookups::NameResolver;

/// Maximum number of redirects per request.
const REDIRECTS_MAX: usize = 10;

/// A connection to one repository on one registry or mirror.
pub(super) struct Endpoint {
    pub(super) settings: HostSettings,
    pub(super) repository: String,
    pub(super) keychain: Arc<Keychain>,
    pub(super) client: Client,
    stall_timeout: Duration,
    /// Locked during a login, so that parallel requests share its token.
    session: Mutex<Session>,
    /// True if the server turned out not to use TLS.
    uses_http: AtomicBool,
    is_unreachable: AtomicBool,
    /// True for an agent, which may neither redirect a request nor ask for a login.
    is_holder: bool,
}

impl Endpoint {
    /// Creates the HTTP client. Blocks while it loads the system's CA certificates.
    pub(super) fn new(
        settings: HostSettings,
        repository: &str,
        keychain: &Arc<Keychain>,
        stall_timeout: Duration,
    ) -> Result<Endpoint, HostsError> {
        let builder = client_builder(&settings.url, stall_timeout).redirect(Policy::none());
        let client = with_tls(builder, &settings).and_then(|builder| builder.build().ok());
        let client = client.ok_or_else(|| HostsError {
            host: settings.host.clone(),
            fault: HostsFault::Tls.into(),
        })?;
        Ok(Endpoint::with_client(settings, repository, keychain.clone(), client, stall_timeout))
    }

    /// Returns the endpoint of an agent that keeps a built image.
    pub(super) fn of_holder(
        settings: HostSettings,
        repository: &str,
        client: Client,
        stall_timeout: Duration,
    ) -> Endpoint {
        let keychain = Arc::new(Keychain::new(None, None));
        let endpoint = Endpoint::with_client(settings, repository, keychain, client, stall_timeout);
        Endpoint { is_holder: true, ..endpoint }
    }

    fn with_client(
        settings: HostSettings,
        repository: &str,
        keychain: Arc<Keychain>,
        client: Client,
        stall_timeout: Duration,
    ) -> Endpoint {
        Endpoint {
            settings,
            repository: repository.to_owned(),
            keychain,
            client,
            stall_timeout,
            session: Mutex::default(),
            uses_http: AtomicBool::new(false),
            is_unreachable: AtomicBool::new(false),
            is_holder: false,
        }
    }

    pub(super) fn host(&self) -> &str {
        &self.settings.host
    }

    pub(super) fn has_capability(&self, capability: Capability) -> bool {
        self.settings.capabilities.contains(&capability)
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.is_unreachable.load(Ordering::Relaxed)
    }

    pub(super) fn set_unreachable(&self) {
        self.is_unreachable.store(true, Ordering::Relaxed);
    }

    /// Requests a path of the repository, and logs in if the registry asks for it. Returns only a
    /// successful response.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response, RegistryFault> {
        let mut session = self.session.lock().await.clone();
        let mut response = match self.send(&method, path, &headers, &session).await {
            Err(RegistryFault::PlainHttp) if self.settings.may_use_http => {
                self.uses_http.store(true, Ordering::Relaxed);
                self.send(&method, path, &headers, &session).await?
            }
            response => response?,
        };

        // Log in only if the 401 response came from the registry itself, not from a host that it
        // redirected to. Such a host could name its own token service in the response, and so steal
        // the credentials.
        let is_from_registry = response.url().origin() == self.url(path).origin();
        if response.status() == StatusCode::UNAUTHORIZED && is_from_registry && !self.is_holder {
            let mut current = self.session.lock().await;
            if *current == session {
                *current = self.login(&response).await?;
            }
            session = current.clone();
            drop(current);
            response = self.send(&method, path, &headers, &session).await?;
        }

        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(session.denial()),
            StatusCode::NOT_FOUND => Err(RegistryFault::not_found(&self.repository, path)),
            status => Err(RegistryFault::status(status)),
        }
    }

    /// Reads a body of at most `limit` bytes.
    pub(super) async fn body(
        &self,
        mut response: Response,
        limit: u64,
    ) -> Result<Vec<u8>, RegistryFault> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(&mut response).await? {
            if (body.len() + chunk.len()) as u64 > limit {
                return Err(RegistryFault::Protocol("its response is too large"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    pub(super) async fn chunk(
        &self,
        response: &mut Response,
    ) -> Result<Option<Bytes>, RegistryFault> {
        response.chunk().await.map_err(|error| RegistryFault::transport(&error, self.stall_timeout))
    }

    /// Sends a request and follows its redirects. The `secret_headers` go only to the origin of
    /// `url`.
    pub(super) async fn send_following_redirects(
        &self,
        method: &Method,
        mut url: Url,
        headers: &HeaderMap,
        secret_headers: &HeaderMap,
    ) -> Result<Response, RegistryFault> {
        let origin = url.origin();
        for _ in 0..=REDIRECTS_MAX {
            let mut request =
                self.client.request(method.clone(), url.clone()).headers(headers.clone());
            if url.origin() == origin {
                request = request.headers(secret_headers.clone());
            }
            let response = self.execute(request).await?;

            let location = match response.headers().get(LOCATION) {
                Some(location) if response.status().is_redirection() && !self.is_holder => location,
                _ => return Ok(response),
            };
            let target = location.to_str().ok().and_then(|location| url.join(location).ok());
            url = target.filter(|target| is_as_secure(target, &url)).ok_or(
                RegistryFault::Protocol("a redirect leads to an invalid or insecure address"),
            )?;
        }
        Err(RegistryFault::Protocol("it redirects more than 10 times"))
    }

    pub(super) async fn execute(&self, request: RequestBuilder) -> Result<Response, RegistryFault> {
        request.send().await.map_err(|error| RegistryFault::transport(&error, self.stall_timeout))
    }

    async fn send(
        &self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
        session: &Session,
    ) -> Result<Response, RegistryFault> {
        let mut secret_headers = self.settings.headers.clone();
        if let Some(authorization) = &session.authorization {
            secret_headers.insert(AUTHORIZATION, authorization.clone());
        }
        self.send_following_redirects(method, self.url(path), headers, &secret_headers).await
    }

    fn url(&self, path: &str) -> Url {
        let mut url = self.settings.url.clone();
        let root = url.path().trim_end_matches('/');
        url.set_path(&format!("{root}/{}/{path}", self.repository));
        if self.uses_http.load(Ordering::Relaxed) {
            // `set_scheme` cannot fail for a change from https to http.
            let _ = url.set_scheme("http");
        }
        if let Some(namespace) = &self.settings.namespace {
            url.query_pairs_mut().append_pair("ns", namespace);
        }
        url
    }
}

/// Returns the settings, except for TLS, of a client that downloads images from `url`.
pub(crate) fn client_builder(url: &Url, stall_timeout: Duration) -> ClientBuilder {
    let builder = Client::builder()
        .dns_resolver(NameResolver)
        .connect_timeout(stall_timeout)
        .read_timeout(stall_timeout)
        .user_agent(concat!("mezzo-agent/", env!("CARGO_PKG_VERSION")));
    if is_loopback(url) { builder.no_proxy() } else { builder }
}

/// Applies the host's TLS settings. Returns `None` if a configured certificate is invalid.
fn with_tls(builder: ClientBuilder, settings: &HostSettings) -> Option<ClientBuilder> {
    let identity_pem = settings.identity_pem.as_deref();
    if !settings.skip_verify {
        let config = https_config(&settings.certificates, identity_pem).ok()?;
        return Some(builder.tls_backend_preconfigured(config));
    }

    // `https_config` limits the CPU time for verifying a certificate chain. With `skip_verify` no
    // chain is verified, so use reqwest's own TLS settings. These settings need a default crypto
    // provider. The installation fails harmlessly if a provider is already installed.
    let _ = Arc::unwrap_or_clone(mezzo_tls::crypto_provider()).install_default();
    let builder = builder.tls_danger_accept_invalid_certs(true);
    match identity_pem {
        Some(pem) => Some(builder.identity(Identity::from_pem(pem).ok()?)),
        None => Some(builder),
    }
}

/// Returns whether the URL `to` is at least as secure as `from`. Going from HTTPS to plain HTTP is
/// not allowed.
pub(super) fn is_as_secure(to: &Url, from: &Url) -> bool {
    matches!((from.scheme(), to.scheme()), (_, "https") | ("http", "http"))
}
