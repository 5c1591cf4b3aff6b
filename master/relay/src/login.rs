//! Logins, login links and logouts.
//!
//! A session's secret has two halves. Scripts cannot read the *cookie*. But a browser sends cookies
//! to every port of a host, including the ports of tasks, so each request also needs the *key*. The
//! page keeps the key in `localStorage`, which is separate for each port, and sends it as a query
//! parameter, because links and WebSockets cannot set headers.
//!
//! A session is valid only below `/ui/api`, whose endpoints belong to the page and may change in
//! any release. It cannot create sessions or links, change users or obtain a token.
//!
//! A session also ends when its token expires, or when its principal's entry in `--credentials` has
//! changed and the masters have restarted. After a mere reload, open sockets and downloads
//! continue. All masters need identical entries, because two hashes of one secret differ.

use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::header::{AUTHORIZATION, COOKIE, ORIGIN, SET_COOKIE};
use http::request::Parts;
use http::{Extensions, HeaderMap, StatusCode};
use mezzo_access::{AuditGuard, Caller, IssuedAt};
use mezzo_http_server::query_value;
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::error::json_response;
use crate::sessions::{Entry, Login, now};
use crate::{API_PATH, Relay, RelayError};

/// Lifetime of a session: a working day.
const SESSION_SECS: u64 = 12 * 3600;
/// Lifetime of a login link, which stays visible in the user's terminal.
const TICKET_SECS: u64 = 300;

/// Name of the query parameter with the session's key.
pub(crate) const KEY: &str = "key";

/// Resolves when the session of the request with these extensions ends, or its master stops
/// leading. Never resolves for a request without a session.
pub fn session_end(extensions: &Extensions) -> impl Future<Output = ()> + Send + use<> {
    let session = extensions.get::<Entry>().cloned();
    async move {
        match session {
            Some(session) => session.end().await,
            None => std::future::pending().await,
        }
    }
}

/// The answer to `GET /session`.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct CurrentSession {
    /// The caller's principal, unless the caller is anonymous.
    principal: Option<String>,
    expires: Option<u64>,
    /// The address for login links.
    url: Option<String>,
}

/// The answer to a login.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct NewSession {
    principal: String,
    expires: u64,
    key: String,
}

struct Secret {
    key: Uuid,
    cookie: String,
}

impl Secret {
    fn of(head: &Parts) -> Option<Secret> {
        let key = query_value(head.uri.query(), KEY)?.parse().ok()?;
        let prefix = format!("{}=", cookie_name(key));
        // Other servers on this host may have set cookies that are not ASCII.
        let lines = head.headers.get_all(COOKIE).into_iter();
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let cookie =
            pairs.find_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&prefix))?;
        Some(Secret { key, cookie: cookie.to_owned() })
    }

    fn joined(&self) -> String {
        format!("session {} {}", self.key, self.cookie)
    }
}

/// Names the cookie after 16 bits of the key, so that masters on different ports of a host keep
/// their own cookies.
fn cookie_name(key: Uuid) -> String {
    format!("mezzo-session-{:04x}", key.as_fields().1)
}

fn set_cookie(relay: &Relay, head: &Parts, secret: &Secret, max_age: u64) -> String {
    // `Origin` has the scheme that the browser uses, even behind a proxy that terminates TLS.
    let is_https = head.headers.get(ORIGIN).map(|origin| origin.as_bytes().starts_with(b"https:"));
    let secure = if is_https.unwrap_or(relay.anonymous.is_encrypted()) { "; Secure" } else { "" };
    let name = cookie_name(secret.key);
    let value = &secret.cookie;
    format!("{name}={value}; Path={API_PATH}; Max-Age={max_age}; HttpOnly; SameSite=Strict{secure}")
}

/// Returns the session of a request, or `None` if the request has no key.
pub(crate) async fn resume(relay: &Relay, head: &Parts) -> Result<Option<Entry>, RelayError> {
    if query_value(head.uri.query(), KEY).is_none() {
        return Ok(None);
    }
    let secret = Secret::of(head).ok_or(RelayError::SessionEnded)?;
    relay.sessions.find(&secret.joined()).await?.map(Some).ok_or(RelayError::SessionEnded)
}

/// Answers `GET /session`.
pub(crate) fn describe(relay: &Relay, head: &Parts) -> Response {
    let expires = head.extensions.get::<Entry>().map(|session| session.login.expires);
    let principal = Caller::of(&head.extensions).name().map(str::to_owned);
    json_response(&CurrentSession { principal, expires, url: relay.web_url.clone() })
}

/// Answers `POST /session`.
pub(crate) async fn log_in(relay: &Relay, head: &Parts) -> Result<Response, RelayError> {
    match login_of(head) {
        Some(login) => start(relay, head, login).await,
        None => Ok(describe(relay, head)),
    }
}

/// Answers `POST /tickets`. An anonymous caller needs no ticket, and gets `null`.
pub(crate) async fn issue_ticket(relay: &Relay, head: &Parts) -> Result<Response, RelayError> {
    let ticket = match login_of(head) {
        Some(login) => {
            let ticket = Uuid::new_v4().simple().to_string();
            let valid_until = login.expires.min(now() + TICKET_SECS);
            relay.sessions.insert(&format!("ticket {ticket}"), login, valid_until).await?;
            Some(ticket)
        }
        None => None,
    };
    Ok(json_response(&json!({ "ticket": ticket })))
}

/// Answers `POST /session?ticket=…`.
pub(crate) async fn redeem(
    relay: &Relay,
    head: &Parts,
    ticket: &str,
) -> Result<Response, RelayError> {
    let login = relay.sessions.take(&format!("ticket {ticket}")).await?;
    start(relay, head, login.ok_or(RelayError::TicketInvalid)?).await
}

/// Answers `DELETE /session`.
pub(crate) async fn log_out(relay: &Relay, head: &Parts) -> Result<Response, RelayError> {
    let secret = Secret::of(head).ok_or(RelayError::SessionEnded)?;
    let login = relay.sessions.take(&secret.joined()).await?.ok_or(RelayError::SessionEnded)?;
    AuditGuard::for_principal(Some(&login.principal), "LOGOUT".to_owned())
        .log_outcome(&Ok::<_, RelayError>(()));
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, set_cookie(relay, head, &secret, 0))])
        .into_response())
}

async fn start(relay: &Relay, head: &Parts, login: Login) -> Result<Response, RelayError> {
    let secret = Secret { key: Uuid::new_v4(), cookie: Uuid::new_v4().to_string() };
    let audit = AuditGuard::for_principal(Some(&login.principal), "LOGIN".to_owned());
    let stored = if login.expires > now() {
        relay.sessions.insert(&secret.joined(), login.clone(), login.expires).await
    } else {
        Err(RelayError::SessionEnded)
    };
    audit.log_outcome(&stored);
    stored?;

    let cookie = set_cookie(relay, head, &secret, login.expires.saturating_sub(now()));
    let key = secret.key.to_string();
    let session = NewSession { principal: login.principal, expires: login.expires, key };
    Ok(([(SET_COOKIE, cookie)], json_response(&session)).into_response())
}

fn login_of(head: &Parts) -> Option<Login> {
    let expires = token_expiry(&head.headers).unwrap_or(u64::MAX).min(now() + SESSION_SECS);
    let principal = Caller::of(&head.extensions).principal()?;
    Some(Login { principal, expires, issued_ms: IssuedAt::now() })
}

/// Returns the `exp` of the request's JWT. It needs no second verification, because it can only
/// shorten the session.
fn token_expiry(headers: &HeaderMap) -> Option<u64> {
    let token = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<Value>(&claims).ok()?.get("exp")?.as_f64()? as u64)
}
