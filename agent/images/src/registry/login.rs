//! Answers a registry's challenge, with a password or with a token from a token service.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Method, Response, StatusCode, Url};
use serde::Deserialize;

use super::RegistryFault;
use super::challenge::Challenge;
use super::credentials::Credentials;
use super::endpoint::{Endpoint, is_as_secure};
use crate::manifest::quote;

/// Size limit of a token service's response. Tokens with a certificate chain have a few KiB.
const TOKEN_RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The authentication state for one registry or mirror: the `Authorization` header from the last
/// login, and whether that login used credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) authorization: Option<HeaderValue>,
    login_state: LoginState,
}

#[derive(Clone, Default, PartialEq, Eq)]
enum LoginState {
    #[default]
    Anonymous,
    Authenticated,
    /// Credentials exist but were not sent, because the registry named a token service in another
    /// domain, which is not trusted.
    Withheld {
        service: String,
    },
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl Session {
    /// Returns the error to report when the registry denies a request of this session.
    pub(super) fn denial(&self) -> RegistryFault {
        match self.login_state.clone() {
            LoginState::Anonymous => RegistryFault::LoginRequired,
            LoginState::Authenticated => RegistryFault::Denied,
            LoginState::Withheld { service } => RegistryFault::ForeignTokenService { service },
        }
    }
}

impl Endpoint {
    /// Logs in with the method that the `WWW-Authenticate` header of the response `unauthorized`
    /// asks for.
    pub(super) async fn login(&self, unauthorized: &Response) -> Result<Session, RegistryFault> {
        let challenge =
            Challenge::find(unauthorized.headers()).ok_or(RegistryFault::LoginRequired)?;
        let credentials = self.keychain.find(self.host(), &self.repository).await;
        let credentials = credentials.map_err(RegistryFault::Credentials)?;

        // Basic authentication needs no token service.
        let Challenge::Bearer { realm, service, scope } = challenge else {
            let Some(Credentials::Password { user, password }) = credentials else {
                return Err(RegistryFault::LoginRequired);
            };
            let authorization = Some(basic_auth_header(&user, &password)?);
            return Ok(Session { authorization, login_state: LoginState::Authenticated });
        };

        let realm = Url::parse(&realm).ok().filter(|realm| is_as_secure(realm, unauthorized.url()));
        let realm = realm.ok_or(RegistryFault::Protocol(
            "its token service has an invalid or insecure address",
        ))?;
        let service_host = realm.host_str().unwrap_or_default();
        let (credentials, login_state) = match credentials {
            None => (None, LoginState::Anonymous),
            credentials if self.trusts(service_host) => (credentials, LoginState::Authenticated),
            Some(_) => (None, LoginState::Withheld { service: quote([service_host]) }),
        };

        let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.repository));
        let response = self.request_token(realm, service, &scope, credentials).await?;
        let mut session = Session { authorization: None, login_state };
        match response.status() {
            StatusCode::OK if !self.may_forward_token(response.url()) => {
                let service = quote([response.url().host_str().unwrap_or_default()]);
                return Err(RegistryFault::PlainTokenService { service });
            }
            StatusCode::OK => session.authorization = Some(self.read_token(response).await?),
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                return Err(session.denial());
            }
            status => return Err(RegistryFault::status(status)),
        }
        Ok(session)
    }

    /// Returns whether a token from the token service `service` may be sent on to the registry. The
    /// service must use HTTPS or be trusted. Otherwise a hostile registry could obtain the
    /// machine's cloud tokens by naming the cloud's metadata service, which uses plain HTTP, as its
    /// token service.
    fn may_forward_token(&self, service: &Url) -> bool {
        service.scheme() == "https" || self.trusts(service.host_str().unwrap_or_default())
    }

    fn trusts(&self, service: &str) -> bool {
        let registry = &self.settings.url;
        registry.host_str() == Some(service)
            || registry.domain().is_some_and(|registry| is_same_domain(registry, service))
            || self.settings.token_services.iter().any(|trusted| trusted == service)
    }

    async fn request_token(
        &self,
        mut realm: Url,
        service: Option<String>,
        scope: &str,
        credentials: Option<Credentials>,
    ) -> Result<Response, RegistryFault> {
        let mut request_url = realm.clone();
        request_url.query_pairs_mut().extend_pairs(service.map(|service| ("service", service)));
        request_url.query_pairs_mut().append_pair("scope", scope);

        let mut secret_headers = HeaderMap::new();
        match credentials {
            None => {}
            Some(Credentials::Password { user, password }) => {
                secret_headers.insert(AUTHORIZATION, basic_auth_header(&user, &password)?);
            }
            // For a refresh token, OAuth 2 expects the parameters in a POST form. Do not follow
            // redirects, which would send the token to their target.
            Some(Credentials::RefreshToken(token)) => {
                request_url.query_pairs_mut().extend_pairs([
                    ("grant_type", "refresh_token"),
                    ("client_id", "mezzo"),
                    ("refresh_token", &token),
                ]);
                realm.set_query(None);
                let form = request_url.query().unwrap_or_default().to_owned();
                let request = self.client.post(realm).body(form);
                return self
                    .execute(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded"))
                    .await;
            }
        }

        self.send_following_redirects(&Method::GET, request_url, &HeaderMap::new(), &secret_headers)
            .await
    }

    async fn read_token(&self, response: Response) -> Result<HeaderValue, RegistryFault> {
        let body = self.body(response, TOKEN_RESPONSE_BYTES_MAX).await?;
        let token = serde_json::from_slice(&body).ok().and_then(|response: TokenResponse| {
            response.token.filter(|token| !token.is_empty()).or(response.access_token)
        });
        let token = token.ok_or(RegistryFault::Protocol("its token service sent no token"))?;
        sensitive_header(format!("Bearer {token}"))
    }
}

fn basic_auth_header(user: &str, password: &str) -> Result<HeaderValue, RegistryFault> {
    sensitive_header(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
}

fn sensitive_header(value: String) -> Result<HeaderValue, RegistryFault> {
    let mut value = HeaderValue::try_from(value)
        .map_err(|_| RegistryFault::Protocol("its token contains invalid characters"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Returns whether `service` lies in the registry's parent domain, as `auth.docker.io` does for
/// `registry-1.docker.io`. A top-level domain, or a public suffix such as `co.uk`, does not count
/// as a parent.
fn is_same_domain(registry: &str, service: &str) -> bool {
    let is_registrable = |domain: &&str| match Vec::from_iter(domain.split('.'))[..] {
        [_] => false,
        [name, country] => name.len() > 3 || country.len() > 2,
        _ => true,
    };
    let parent = registry.split_once('.').map(|(_, parent)| parent).filter(is_registrable);
    let prefix = service.strip_suffix(parent.unwrap_or(registry));
    prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_only_token_services_in_the_domain_of_the_registry() {
        for (registry, service, is_trusted) in [
            ("registry-1.docker.io", "auth.docker.io", true),
            ("registry.gitlab.com", "gitlab.com", true),
            ("example.com", "auth.example.com", true),
            ("example.com", "other.com", false),
            ("registry.example.com", "badexample.com", false),
            ("registry.example.com", "example.com.evil.org", false),
            ("example.co.uk", "other.co.uk", false),
        ] {
            assert_eq!(is_same_domain(registry, service), is_trusted, "{registry} {service}");
        }
    }
}
