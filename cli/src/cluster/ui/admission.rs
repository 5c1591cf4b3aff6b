//! The link of the proxy, and the secrets of the browser that has opened the link. No I/O.
//!
//! As on a master, a request needs a cookie and a key. Every server on 127.0.0.1 gets the cookie,
//! but only the page knows the key. The browser never learns the master's secrets, because an open
//! tab sends its own secrets to any program that takes the port after the proxy has ended.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::Request;
use hyper::header::COOKIE;
use subtle::ConstantTimeEq;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::masters::Session;

/// Lifetime of a link, which stays visible in the user's terminal.
const LINK_LIFETIME: Duration = Duration::from_secs(300);

/// A random value that cannot be guessed.
pub(super) struct Secret(String);

impl Secret {
    pub(super) fn generate() -> Self {
        Self(Uuid::new_v4().simple().to_string())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Compares in constant time, because other users of this machine can measure the time
    /// precisely.
    fn matches(&self, presented: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(presented).into()
    }

    fn is_in_query<B>(&self, request: &Request<B>, prefix: &str) -> bool {
        let mut pairs = request.uri().query().unwrap_or_default().split('&');
        let value = pairs.find_map(|pair| pair.strip_prefix(prefix));
        value.is_some_and(|value| self.matches(value.as_bytes()))
    }
}

/// The admitted browser's secrets, and the master's session for which they stand.
pub(super) struct Login {
    pub(super) key: Secret,
    pub(super) cookie: Secret,
    pub(super) session: Session,
    /// Closes the login's WebSockets.
    pub(super) ended: CancellationToken,
}

impl Login {
    pub(super) fn new(session: Session) -> Self {
        let key = Secret::generate();
        let cookie = Secret::generate();
        Self { key, cookie, session, ended: CancellationToken::new() }
    }

    /// Tries every cookie, because a page on another port can add a cookie with the same name.
    fn has_cookie<B>(&self, request: &Request<B>, name: &str) -> bool {
        let prefix = format!("{name}=");
        let lines = request.headers().get_all(COOKIE).into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut values = pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(prefix.as_bytes()));
        values.any(|value| self.cookie.matches(value))
    }
}

/// The proxy either waits for its link to be opened, or serves the browser that has opened the
/// link.
pub(super) enum Admission {
    Waiting { ticket: Secret, issued: Instant },
    Admitted(Arc<Login>),
}

/// The result of checking a request's ticket.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ticket {
    Valid,
    Expired,
    /// The ticket is missing, wrong or used.
    Unknown,
}

impl Admission {
    pub(super) fn check_ticket<B>(&self, request: &Request<B>, now: Instant) -> Ticket {
        let Self::Waiting { ticket, issued } = self else { return Ticket::Unknown };
        if !ticket.is_in_query(request, "ticket=") {
            Ticket::Unknown
        } else if now.duration_since(*issued) < LINK_LIFETIME {
            Ticket::Valid
        } else {
            Ticket::Expired
        }
    }

    /// Returns the login if the request has both of its secrets.
    pub(super) fn login_of<B>(
        &self,
        request: &Request<B>,
        cookie_name: &str,
    ) -> Option<Arc<Login>> {
        let Self::Admitted(login) = self else { return None };
        let has_both =
            login.key.is_in_query(request, "key=") && login.has_cookie(request, cookie_name);
        has_both.then(|| Arc::clone(login))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(query: &str, cookies: &str) -> Request<()> {
        Request::get(format!("/?{query}")).header(COOKIE, cookies.as_bytes()).body(()).unwrap()
    }

    #[test]
    fn ticket_is_valid_for_five_minutes() {
        let issued = Instant::now();
        let waiting = Admission::Waiting { ticket: Secret("t".to_owned()), issued };
        let check = |query, age| waiting.check_ticket(&request(query, ""), issued + age);
        assert_eq!(check("key=old&ticket=t", Duration::ZERO), Ticket::Valid);
        assert_eq!(check("ticket=t", LINK_LIFETIME), Ticket::Expired);
        for query in ["", "ticket=", "ticket=tt", "ticket=u&ticket=t"] {
            assert_eq!(check(query, Duration::ZERO), Ticket::Unknown, "{query}");
        }
    }

    #[test]
    fn request_needs_cookie_and_key() {
        let key = Secret("k".to_owned());
        let cookie = Secret("c".to_owned());
        let login = Login { key, cookie, ..Login::new(Session::default()) };
        let admitted = Admission::Admitted(Arc::new(login));

        for (query, cookies, is_admitted) in [
            ("key=k", "ui=c", true),
            ("path=a&key=k", "other=ü; ui=planted; ui=c", true),
            ("", "ui=c", false),
            ("key=c", "ui=c", false),
            ("key=k", "", false),
            ("key=k", "ui=k; other=c", false),
        ] {
            let login = admitted.login_of(&request(query, cookies), "ui");
            assert_eq!(login.is_some(), is_admitted, "{query} {cookies}");
        }
    }
}
