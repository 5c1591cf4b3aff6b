//! Authentication middleware for a router.
//!
//! A wrong secret is rejected even on an endpoint that needs no authentication. A certificate is
//! checked only when a connection opens, and a token only when a request begins. Masters cannot
//! authenticate to each other with tokens.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt;
use mezzo_types::Principal;
use tonic::{Code, Status};

use crate::server::audit::truncated;
use crate::server::credentials::AuthFailure;
use crate::server::lockout::Exclusion;
use crate::{
    CertificateIdentity, ConnectionPrincipal, Credential, Credentials, IssuedAt, JwtError, Lockout,
    MasterCertificate, OwnAgentKey, SecretFileError, SocketAddresses, TokenKeys,
};

/// The only gRPC method of masters and agents that needs no authentication. The health `Watch`
/// method and gRPC reflection do need it: they are streams, so an anonymous client could keep them
/// open and tie up memory indefinitely.
pub const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

/// The authentication requirement of a group of endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    Open,
    /// The middleware requires no authentication, because the endpoint's handler authenticates
    /// callers itself.
    CheckedByHandler,
    /// Requires authentication. Holds the realm's name, which clients may show to their users.
    Closed(&'static str),
    /// Only for the other masters: the caller must authenticate with this server's own principal,
    /// which all masters share. See also [`Authenticator::requiring_master_certificate`].
    Peers,
}

/// The credentials and token keys against which a server checks `Authorization` headers. Client
/// certificates are verified separately, during the TLS handshake.
#[derive(Debug, Clone, Default)]
pub struct Verifiers {
    pub credentials: Option<Credentials>,
    /// Keys of trusted token issuers.
    pub keys: Option<TokenKeys>,
    /// The key with which an agent verifies tokens. The leading master issues those tokens to
    /// callers of the agent's API.
    pub agent_key: OwnAgentKey,
}

impl Verifiers {
    /// Reads the given files.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    pub fn read(credentials: Option<&Path>, keys: Option<&Path>) -> Result<Self, SecretFileError> {
        let credentials = credentials.map(Credentials::read).transpose()?;
        let keys = keys.map(TokenKeys::read).transpose()?;
        Ok(Self { credentials, keys, ..Self::default() })
    }

    /// Verifies an `Authorization` header. Returns `None` if no configured method applies to it.
    async fn verify(
        &self,
        path: &str,
        header: &HeaderValue,
        address: Option<IpAddr>,
    ) -> Option<Result<Principal, AuthFailure>> {
        if let Some(principal) = self.agent_key.principal(header) {
            return self.accepts(&principal).then_some(Ok(principal));
        }
        match (is_token(header), &self.credentials, &self.keys) {
            (true, _, Some(keys)) => Some(keys.principal(header).map_err(|error| match error {
                JwtError::Invalid => AuthFailure::Wrong,
                JwtError::Audience => AuthFailure::Audience,
            })),
            (false, Some(credentials), _) => {
                Some(verify_basic_auth(path, header, credentials, address).await)
            }
            _ => None,
        }
    }

    /// Returns whether this server accepts a principal that a master has authenticated. The masters
    /// may know more principals than this server should accept. So if the server has a credentials
    /// file and trusts no other token issuer (`keys` is `None`), it accepts only the principals in
    /// that file. Otherwise it accepts all principals.
    pub fn accepts(&self, principal: &Principal) -> bool {
        match (&self.credentials, &self.keys) {
            (Some(credentials), None) => credentials.contains(principal),
            _ => true,
        }
    }
}

fn is_token(header: &HeaderValue) -> bool {
    header.as_bytes().starts_with(b"Bearer ")
}

/// Middleware that authenticates requests. Each URL path has a `Realm`, which says what
/// authentication it requires.
#[derive(Clone)]
pub struct Authenticator {
    verifiers: Verifiers,
    /// The server's own principal.
    own_principal: Option<Principal>,
    requires_master_certificate: bool,
    realm_of: Arc<dyn Fn(&str) -> Realm + Send + Sync>,
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator").field("verifiers", &self.verifiers).finish_non_exhaustive()
    }
}

impl Authenticator {
    /// Creates an authenticator that accepts client certificates, and the credentials and tokens
    /// that `verifiers` can verify. `own_principal` is the principal with which this master
    /// authenticates to other masters. `realm_of` returns the authentication requirement of a URL
    /// path.
    pub fn new(
        verifiers: Verifiers,
        own_principal: Option<Principal>,
        realm_of: impl Fn(&str) -> Realm + Send + Sync + 'static,
    ) -> Self {
        Self {
            verifiers,
            own_principal,
            requires_master_certificate: false,
            realm_of: Arc::new(realm_of),
        }
    }

    /// Sets whether callers in [`Realm::Peers`] also need a certificate with the masters' DNS name.
    pub fn requiring_master_certificate(self, is_required: bool) -> Self {
        Self { requires_master_certificate: is_required, ..self }
    }

    /// Adds authentication to all routes of `router`.
    pub fn wrap(self, router: Router) -> Router {
        router.layer(from_fn_with_state(self, middleware))
    }

    /// Returns the principal, unless the caller was removed from the cluster.
    fn unless_removed(
        &self,
        request: &Request,
        principal: Option<Principal>,
    ) -> Result<Option<Principal>, AuthRejection> {
        let Some(lockout) = request.extensions().get::<Arc<Lockout>>() else {
            return Ok(principal);
        };

        let of_token = || self.verifiers.agent_key.issued_at(request.headers().get(AUTHORIZATION)?);
        let issued_at = request.extensions().get::<IssuedAt>().copied().or_else(of_token);
        lockout.admit(principal.as_ref(), issued_at).map_err(AuthRejection::Excluded)?;
        Ok(principal)
    }

    /// Authenticates a request from `address`. Returns `None` for an anonymous caller in a realm
    /// that allows it.
    async fn authenticate(
        &self,
        path: &str,
        headers: &HeaderMap,
        identity: CertificateIdentity,
        address: Option<IpAddr>,
    ) -> Result<Option<Principal>, AuthRejection> {
        let realm = (self.realm_of)(path);
        if realm == Realm::CheckedByHandler {
            return Ok(identity.principal);
        }

        let header = headers.get(AUTHORIZATION);
        // Reject bearer tokens on the endpoints that only other masters may call. Masters never
        // send tokens to each other. Accepting tokens would let a user pose as a master, if the
        // token issuer lets users choose their own name.
        if realm == Realm::Peers && header.is_some_and(is_token) {
            return Err(AuthRejection::NotPeer);
        }

        let verified = match header {
            Some(header) => self.verifiers.verify(path, header, address).await,
            None => None,
        };
        let principal = match verified {
            Some(Ok(principal)) => Some(principal),
            // Wrong credentials fail even in a realm that allows anonymous callers: this caller did
            // not intend to be anonymous.
            Some(Err(AuthFailure::Wrong)) => return Err(AuthRejection::Unauthenticated(realm)),
            Some(Err(AuthFailure::Audience)) => return Err(AuthRejection::Audience),
            Some(Err(AuthFailure::QueueFull)) => return Err(AuthRejection::QueueFull),
            None => identity.principal,
        };

        let lacks_certificate = self.requires_master_certificate && identity.master.is_none();
        match (realm, &principal) {
            (Realm::Closed(_) | Realm::Peers, None) => Err(AuthRejection::Unauthenticated(realm)),
            (Realm::Peers, caller) if *caller != self.own_principal || lacks_certificate => {
                let path = truncated(path);
                if crate::may_log_refusal(caller.as_ref().map(|caller| &*caller.0), path.len()) {
                    tracing::warn!(
                        ?caller,
                        path,
                        "rejected a request to an endpoint for masters: the caller does not have \
                         the masters' principal or certificate"
                    );
                }
                Err(AuthRejection::NotPeer)
            }
            _ => Ok(principal),
        }
    }
}

async fn verify_basic_auth(
    path: &str,
    header: &HeaderValue,
    credentials: &Credentials,
    address: Option<IpAddr>,
) -> Result<Principal, AuthFailure> {
    let credential = Credential::from_header(header).ok_or(AuthFailure::Wrong)?;
    let result = credentials.verify(&credential, address).await;
    if result == Err(AuthFailure::Wrong) {
        // Truncate both values: unauthenticated callers choose them, and must not be able to fill
        // the disk with logs.
        let principal = truncated(&credential.principal);
        let path = truncated(path);
        if crate::may_log_refusal(None, principal.len() + path.len()) {
            tracing::warn!(principal, path, "authentication of a request failed");
        }
    }
    result.map(|()| Principal(credential.principal.into()))
}

async fn middleware(
    State(authenticator): State<Authenticator>,
    mut request: Request,
    next: Next,
) -> Response {
    let identity = CertificateIdentity {
        principal: request.extensions_mut().remove::<Principal>(),
        master: request.extensions_mut().remove::<MasterCertificate>(),
    };
    let address =
        request.extensions().get::<SocketAddresses>().map(|addresses| addresses.peer.ip());

    match authenticator
        .authenticate(request.uri().path(), request.headers(), identity, address)
        .await
        .and_then(|principal| authenticator.unless_removed(&request, principal))
    {
        Ok(principal) => {
            if let Some(principal) = principal {
                ConnectionPrincipal::record(request.extensions(), &principal.0);
                request.extensions_mut().insert(principal);
            }
            next.run(request).await
        }
        Err(rejection) => {
            let response = rejection.into_response_for(request.headers());
            discard(request.into_body()).await;
            response
        }
    }
}

/// Size and time limits for draining the body of a rejected request.
const DISCARD_BYTES_MAX: u64 = 64 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads and discards the body of a rejected request, if the body is short. Call this before
/// responding: a client that gets the response while it is still sending may report a broken
/// connection, as curl 7.88 does over HTTP/2.
pub async fn discard(mut body: Body) {
    if body.size_hint().upper().is_none_or(|length| length > DISCARD_BYTES_MAX) {
        return;
    }
    let drain = async { while let Some(Ok(_)) = body.frame().await {} };
    // If the body does not arrive in time, respond without waiting for the rest.
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, drain).await;
}

/// Returns whether a request uses gRPC, and therefore needs a gRPC response.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Reason why a request was rejected.
#[derive(Debug, PartialEq, Eq)]
enum AuthRejection {
    Unauthenticated(Realm),
    Audience,
    NotPeer,
    Excluded(Exclusion),
    /// The verification queue is full: too many different secrets for the same principal are
    /// waiting to be checked.
    QueueFull,
}

impl AuthRejection {
    fn into_response_for(self, headers: &HeaderMap) -> Response {
        const NOT_PEER: &str = "only the other masters of the cluster may call this endpoint; all masters must use \
             the same principal and, with TLS, a certificate with the masters' DNS name";
        const QUEUE_FULL: &str = "too many login attempts with different secrets are waiting for this principal; try \
             again in a second, or use a token or a certificate";
        let wrong_audience = || format!("authentication failed: {}", JwtError::Audience);

        match (self, is_grpc(headers)) {
            (Self::Excluded(exclusion), uses_grpc) => exclusion_response(exclusion, uses_grpc),
            (Self::Unauthenticated(_), true) => {
                Status::unauthenticated(failure_message(headers)).into_http()
            }
            (Self::Audience, true) => Status::unauthenticated(wrong_audience()).into_http(),
            (Self::Audience, false) => {
                let challenge = [(WWW_AUTHENTICATE, r#"Bearer error="invalid_token""#)];
                (StatusCode::UNAUTHORIZED, challenge, wrong_audience() + "\n").into_response()
            }
            (Self::NotPeer, true) => Status::permission_denied(NOT_PEER).into_http(),
            // Use `UNAVAILABLE`, because gRPC clients retry after that status code.
            (Self::QueueFull, true) => Status::unavailable(QUEUE_FULL).into_http(),
            (Self::Unauthenticated(realm), false) => {
                let name = match realm {
                    Realm::Closed(name) => name,
                    Realm::Open | Realm::CheckedByHandler | Realm::Peers => "mezzo",
                };
                let challenge = [(WWW_AUTHENTICATE, format!("Basic realm=\"{name}\""))];
                let message = format!("{}\n", failure_message(headers));
                (StatusCode::UNAUTHORIZED, challenge, message).into_response()
            }
            (Self::NotPeer, false) => {
                (StatusCode::FORBIDDEN, format!("{NOT_PEER}\n")).into_response()
            }
            (Self::QueueFull, false) => {
                let retry_after = [(RETRY_AFTER, "1")];
                (StatusCode::TOO_MANY_REQUESTS, retry_after, format!("{QUEUE_FULL}\n"))
                    .into_response()
            }
        }
    }
}

fn exclusion_response(exclusion: Exclusion, uses_grpc: bool) -> Response {
    let (status, code, message) = match exclusion {
        Exclusion::Removed => (
            StatusCode::UNAUTHORIZED,
            Code::Unauthenticated,
            "this machine, user or login was removed from the cluster; join or log in with a new \
             token",
        ),
        Exclusion::UnknownLogin => (
            StatusCode::UNAUTHORIZED,
            Code::Unauthenticated,
            "the masters were restored from a backup that lacks this login; log in with a new token",
        ),
        // A framework would give up after a failed authentication.
        Exclusion::Held => (
            StatusCode::SERVICE_UNAVAILABLE,
            Code::Unavailable,
            "the masters were just restored, and are checking who still has access; try again in a \
             few seconds; if no other machine has survived, root on a master must run `mezzo users \
             admit`",
        ),
    };

    if uses_grpc {
        return Status::new(code, message).into_http();
    }
    (status, format!("{message}\n")).into_response()
}

/// Returns the message for a request that failed authentication. The message depends only on the
/// request's headers, so it cannot reveal whether a principal exists.
fn failure_message(headers: &HeaderMap) -> &'static str {
    match headers.get(AUTHORIZATION) {
        None => {
            "authentication failed: no credentials were sent; send a principal and its secret by HTTP basic \
             authentication (with mezzo: --credential FILE), a token (--token FILE), or a certificate"
        }
        Some(header) if is_token(header) => {
            "authentication failed: the token is invalid, expired or not accepted by this server; send a valid \
             token (with mezzo: --token FILE)"
        }
        Some(_) => {
            "authentication failed: the principal or secret is wrong; check both (with mezzo: --credential FILE)"
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::Extension;
    use axum::body::Bytes;
    use axum::routing::get;
    use http_body_util::Full;
    use tower::ServiceExt;

    use super::*;
    use crate::AgentKey;

    fn credentials() -> Credentials {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text =
            r#"{"credentials":[{"principal":"a","secret":"x"},{"principal":"m","secret":"y"}]}"#;
        std::fs::write(file.path(), text).expect("written");
        Credentials::read(file.path()).expect("valid")
    }

    fn authenticator() -> Authenticator {
        let own_principal = Principal("m".into());
        let verifiers = Verifiers { credentials: Some(credentials()), ..Verifiers::default() };
        Authenticator::new(verifiers, Some(own_principal), |path| match path {
            "/open" => Realm::Open,
            "/elsewhere" => Realm::CheckedByHandler,
            "/peers" => Realm::Peers,
            _ => Realm::Closed("here"),
        })
    }

    async fn send_request(
        path: &str,
        content_type: &str,
        credential: Option<(&str, &str)>,
    ) -> Response {
        let echo_principal = async |principal: Option<Extension<Principal>>| {
            principal.map_or("nobody".to_owned(), |principal| principal.to_string())
        };
        let router = Router::new().fallback(get(echo_principal));
        let mut request = Request::builder().uri(path).header(CONTENT_TYPE, content_type);
        if let Some((principal, secret)) = credential {
            request =
                request.header(AUTHORIZATION, Credential::new(principal, secret).authorization());
        }
        let request = request.body(Body::empty()).expect("a request");
        authenticator().wrap(router).oneshot(request).await.expect("answered")
    }

    #[tokio::test]
    async fn agent_with_credentials_accepts_only_listed_principals() {
        let key = AgentKey::new("S0", &[1; 32]).expect("a key");
        let open = Verifiers::default();
        let listed = Verifiers { credentials: Some(credentials()), ..Verifiers::default() };

        for (verifiers, principal, is_accepted) in
            [(&open, "a", true), (&open, "b", true), (&listed, "a", true), (&listed, "b", false)]
        {
            verifiers.agent_key.replace(Some(key.clone()));
            let token = format!("Bearer {}", key.issue(principal));
            let verified =
                verifiers.verify("/", &HeaderValue::try_from(token).expect("a header"), None).await;
            assert_eq!(matches!(verified, Some(Ok(_))), is_accepted, "{principal}");
        }
    }

    #[tokio::test]
    async fn enforces_realm_of_each_path() {
        let a = Some(("a", "x"));
        let m = Some(("m", "y"));
        let wrong = Some(("a", "y"));

        for (path, credential, expected) in [
            ("/open", None, "200 nobody"),
            ("/open", a, "200 a"),
            ("/open", wrong, "401"),
            ("/elsewhere", wrong, "200 nobody"),
            ("/closed", None, "401"),
            ("/closed", wrong, "401"),
            ("/closed", a, "200 a"),
            ("/peers", None, "401"),
            ("/peers", a, "403"),
            ("/peers", m, "200 m"),
        ] {
            let response = send_request(path, "text/plain", credential).await;
            let code = response.status().as_u16();
            let body = axum::body::to_bytes(response.into_body(), 1024).await.expect("a body");
            let actual = match code {
                200 => format!("200 {}", String::from_utf8_lossy(&body)),
                _ => code.to_string(),
            };
            assert_eq!(actual, expected, "{path} {credential:?}");
        }
    }

    #[tokio::test]
    async fn distinguishes_missing_from_wrong_credentials_without_revealing_principals() {
        let message = async |credential: Option<(&str, &str)>| {
            let body = send_request("/closed", "text/plain", credential).await.into_body();
            let body = axum::body::to_bytes(body, 1024).await.expect("a body");
            String::from_utf8_lossy(&body).into_owned()
        };
        assert!(message(None).await.contains("no credentials were sent"));
        let wrong_secret = message(Some(("a", "y"))).await;
        assert!(wrong_secret.contains("the principal or secret is wrong"), "{wrong_secret}");
        assert_eq!(message(Some(("unknown", "y"))).await, wrong_secret);

        let mut token_headers = HeaderMap::new();
        token_headers.insert(AUTHORIZATION, HeaderValue::from_static("Bearer x.y.z"));
        assert!(failure_message(&token_headers).contains("the token is invalid"));
    }

    #[tokio::test]
    async fn peer_needs_master_certificate_if_required() {
        let authenticator = authenticator().requiring_master_certificate(true);
        let no_headers = HeaderMap::new();
        let mut password_headers = HeaderMap::new();
        password_headers.insert(AUTHORIZATION, Credential::new("m", "y").authorization());

        for (headers, common_name, master, is_admitted) in [
            (&no_headers, Some("m"), Some(MasterCertificate), true),
            (&password_headers, Some("a"), Some(MasterCertificate), true),
            (&no_headers, Some("a"), Some(MasterCertificate), false),
            (&no_headers, Some("m"), None, false),
            (&password_headers, None, None, false),
        ] {
            let principal = common_name.map(|name| Principal(name.into()));
            let identity = CertificateIdentity { principal, master };
            let result = authenticator.authenticate("/peers", headers, identity, None).await;
            assert_eq!(result.is_ok(), is_admitted, "{common_name:?} {master:?}");
        }
    }

    /// The token is rejected before it is verified, so the test needs no valid token.
    #[tokio::test]
    async fn rejects_tokens_in_peer_realm() {
        let request = Request::builder().uri("/peers").header(AUTHORIZATION, "Bearer x.y.z");
        let request = request.body(Body::empty()).expect("a request");
        let router = authenticator().wrap(Router::new().fallback(get(|| async {})));
        let response = router.oneshot(request).await.expect("answered");
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
    }

    #[tokio::test]
    async fn drains_only_short_bodies_of_rejected_requests() {
        for (length, expected) in [(10, true), (DISCARD_BYTES_MAX + 1, false)] {
            let is_read = Arc::new(AtomicBool::new(false));
            let read_flag = Arc::clone(&is_read);
            let body = Full::new(Bytes::from(vec![7; length as usize])).with_trailers(async move {
                // Trailers are polled after the last chunk, so this runs only if the whole body was
                // read.
                read_flag.store(true, Ordering::Relaxed);
                None
            });
            let request = Request::builder().uri("/closed").body(Body::new(body));

            let router = authenticator().wrap(Router::new());
            let response = router.oneshot(request.expect("a request")).await.expect("answered");
            assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
            assert_eq!(is_read.load(Ordering::Relaxed), expected, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn refusals_are_in_the_callers_protocol() {
        let response = send_request("/closed", "application/json", None).await;
        assert_eq!(response.headers()[WWW_AUTHENTICATE], "Basic realm=\"here\"");

        let response = send_request("/closed", "application/grpc", None).await;
        assert_eq!(
            (response.status(), &response.headers()["grpc-status"]),
            (StatusCode::OK, &"16".parse().unwrap())
        );

        let response = send_request("/peers", "application/grpc+proto", Some(("a", "x"))).await;
        assert_eq!(response.headers()["grpc-status"], "7");

        let queue_full = AuthRejection::QueueFull.into_response_for(&HeaderMap::new());
        assert_eq!(
            (queue_full.status().as_u16(), &queue_full.headers()[RETRY_AFTER]),
            (429, &"1".parse().unwrap())
        );
    }
}
