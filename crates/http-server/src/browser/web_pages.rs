//! Protection against malicious web pages.
//!
//! A browser can reach ports on its own machine and network that the author of a page cannot reach.
//! Two attacks exploit this. The server detects both from request headers that a page cannot
//! change:
//!
//! - **DNS rebinding:** the attacker's host name suddenly resolves to the daemon's address. The
//!   browser then treats the daemon as part of that site, so the page can send any request and read
//!   the response. `Host` still names the site.
//! - **Cross-site requests:** forms, images and scripts can send requests to any address. The page
//!   cannot read the response, but the request may have side effects. `Sec-Fetch-Site` and `Origin`
//!   identify the site.
//!
//! Other clients send neither `Sec-Fetch-Site` nor `Origin`, so only the `Host` rule applies to
//! them.
//!
//! A page can still test whether a sandbox file exists on an agent without TLS and authentication
//! that listens beyond loopback; with pop-up windows, also on loopback. It cannot read the file.
//! `--jsonp` lets every page read the cluster's state.

use std::net::IpAddr;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use http::uri::Authority;
use http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use mezzo_access::is_grpc;
use tonic::Status;

use crate::query::query_value;

/// Maximum length of an unknown host name in an error message.
const NAME_CHARACTERS_MAX: usize = 253;

/// The rules that decide which requests from web pages a port answers. Clones share the list of
/// host names.
#[derive(Debug, Clone, Default)]
pub struct PageRules {
    names: Arc<[String]>,
    allows_jsonp: bool,
}

/// Reason why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("the request has several `Host` headers; send only one")]
    SeveralHosts,
    #[error("the request's `Host` is not a host name or address with an optional port")]
    MalformedHost,
    #[error(
        "'{0}' is not a known name of this server; if clients reach it by this name, start the \
         server with --allowed-hosts={0} (unknown names are refused to prevent DNS rebinding \
         attacks)"
    )]
    UnknownHost(String),
    #[error(
        "refused a cross-site request: a web page of another site may have sent it; call this \
         server from its own pages or from a program that is not a browser"
    )]
    OtherSite,
    #[error(
        "`jsonp` is refused because every web page could read the response; start this server \
         with --jsonp to allow that"
    )]
    Jsonp,
}

impl PageRules {
    /// Creates rules that accept `names` in addition to `localhost` and IP addresses.
    /// `allows_jsonp` lets pages of other sites read responses as scripts.
    pub fn new(names: impl IntoIterator<Item = String>, allows_jsonp: bool) -> PageRules {
        PageRules { names: names.into_iter().collect(), allows_jsonp }
    }

    /// Decides whether a request is answered.
    ///
    /// On an encrypted connection every host name is accepted. The browser has already checked the
    /// name against the server's certificate, which does not name the attacker's site.
    ///
    /// # Errors
    /// A web page of another site may have sent the request.
    pub fn check<B>(&self, request: &Request<B>, is_encrypted: bool) -> Result<(), PageError> {
        let headers = request.headers();
        let host = host(headers)?;
        // HTTP/2 sends the host name in `:authority`, which becomes part of the request's URI.
        // HTTP/1.1 may send the name both in the URI and in `Host`, so check both places.
        let authorities = || request.uri().authority().into_iter().chain(&host);
        if let Some(unknown) =
            authorities().find(|name| !is_encrypted && !self.is_known_host(name.host()))
        {
            // Truncate the host name to the maximum DNS name length, because the error response
            // repeats it. A 60 KB name would make the response too large for the socket buffers. A
            // peer that does not read could then keep that response, and its next request, in the
            // server's memory.
            let name = unknown.host().chars().take(NAME_CHARACTERS_MAX).collect();
            return Err(PageError::UnknownHost(name));
        }

        let is_jsonp = query_value(request.uri().query(), "jsonp").is_some();
        if is_jsonp && !self.allows_jsonp {
            return Err(PageError::Jsonp);
        }

        let is_trusted_origin = match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
            // `none` means that the user entered the URL, or that the browser prefetches it. The
            // user may also have opened an attacker's link from an email and been redirected, so
            // refuse a GET with side effects.
            (Some(site), _) if site == "none" => !changes_log_level(request),
            // Refuse `same-site`, which includes pages on other ports of this host, because a task
            // may serve those.
            (Some(site), _) => site == "same-origin",
            // Browsers omit `Sec-Fetch-Site` on unencrypted requests to other machines, so compare
            // `Origin` instead.
            (None, Some(origin)) => authorities().next().is_some_and(|name| {
                origin.to_str().is_ok_and(|origin| is_same_origin(origin, name))
            }),
            // Neither `Sec-Fetch-Site` nor `Origin` is present. The request comes from a client
            // that is not a browser, or from a web page that loads an image. Refuse a browser's
            // request in two cases:
            // - It is a GET with side effects.
            // - It names an alias of loopback such as 0.0.0.0. A page can use such an alias to
            //   reach this machine without the browser adding `Sec-Fetch-Site`.
            (None, None) => {
                let is_disguised = || authorities().any(|name| is_loopback_alias(name.host()));
                !(is_browser(headers) && (changes_log_level(request) || is_disguised()))
            }
        };

        // A WebSocket starts with a GET, but then carries requests with side effects.
        let is_read = request.method() == Method::GET
            && !changes_log_level(request)
            && !headers.contains_key(header::UPGRADE);
        // Allow a user to follow a link: the browser shows the response to the user, and the page
        // with the link cannot read it.
        let has_header =
            |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
        let is_link =
            has_header("sec-fetch-mode", "navigate") && has_header("sec-fetch-dest", "document");

        // Any site may read with JSONP, because that is the purpose of `--jsonp`.
        if is_trusted_origin || (is_read && (is_link || is_jsonp)) {
            Ok(())
        } else {
            Err(PageError::OtherSite)
        }
    }

    /// Returns whether `host` is an IP address or a name of this server, and so cannot be the name
    /// of an attacker's site.
    fn is_known_host(&self, host: &str) -> bool {
        // Go clients use `http://:PORT` for their own machine. Browsers reject that URL, but accept
        // `http://.:PORT`.
        if host.is_empty() {
            return true;
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        address.unwrap_or(host).parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || self.names.iter().any(|name| host.eq_ignore_ascii_case(name))
    }
}

/// Returns whether the request sets the log level. As in Mesos, this is the only GET request with
/// side effects.
fn changes_log_level<B>(request: &Request<B>) -> bool {
    let uri = request.uri();
    uri.path().trim_end_matches('/').ends_with("/logging/toggle")
        && query_value(uri.query(), "level").is_some()
}

/// Returns whether `host` is an address such as `0.0.0.0` or `[::ffff:127.0.0.1]`. These addresses
/// reach the browser's own machine, but browsers do not treat them as loopback addresses.
fn is_loopback_alias(host: &str) -> bool {
    let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() else { return false };
    let canonical = address.to_canonical();
    canonical.is_unspecified() || (canonical.is_loopback() && canonical != address)
}

/// Returns whether `User-Agent` names a browser. A page cannot change that header for images and
/// forms.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Returns the `Host` header, unless it is missing or empty.
fn host(headers: &HeaderMap) -> Result<Option<Authority>, PageError> {
    let mut values = headers.get_all(header::HOST).iter();
    let value = values.next();
    let second = values.next();
    if second.is_some() {
        return Err(PageError::SeveralHosts);
    }
    let value = value.filter(|value| !value.is_empty());
    value
        .map(|value| Authority::try_from(value.as_bytes()))
        .transpose()
        .map_err(|_| PageError::MalformedHost)
}

/// Returns whether `Origin`, such as `http://localhost:5050`, names the host and port that the
/// request was sent to.
fn is_same_origin(origin: &str, target: &Authority) -> bool {
    // Browsers send `Origin: null` for a page that hides its origin; such a page counts as another
    // site.
    let Ok(origin) = origin.parse::<Uri>() else { return false };
    let (Some(scheme), Some(authority)) = (origin.scheme_str(), origin.authority()) else {
        return false;
    };
    let default_port = if scheme == "https" { 443 } else { 80 };
    let port = |authority: &Authority| authority.port_u16().unwrap_or(default_port);
    authority.host().eq_ignore_ascii_case(target.host()) && port(authority) == port(target)
}

impl PageError {
    /// Returns the error response for this refusal. `headers` are the request's headers.
    pub(crate) fn response(&self, headers: &HeaderMap) -> Response {
        let code = match self {
            PageError::SeveralHosts | PageError::MalformedHost => StatusCode::BAD_REQUEST,
            _ => StatusCode::FORBIDDEN,
        };
        if is_grpc(headers) {
            Status::permission_denied(self.to_string()).into_http()
        } else {
            (code, format!("{self}\n")).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a request (`METHOD URI`, then one header per line) for a server named
    /// `m1.example.org`.
    fn decide(request: &str, jsonp: bool, is_encrypted: bool) -> Result<(), PageError> {
        let mut lines = request.lines();
        let (method, uri) = lines.next().and_then(|line| line.split_once(' ')).expect("a request");
        let mut builder = Request::builder().method(method).uri(uri);
        for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
            builder = builder.header(name, value);
        }
        let rules = PageRules::new(["m1.example.org".to_owned()], jsonp);
        rules.check(&builder.body(()).expect("a request"), is_encrypted)
    }

    fn unknown(host: &str) -> Result<(), PageError> {
        Err(PageError::UnknownHost(host.to_owned()))
    }

    #[test]
    fn accepts_port_without_host() {
        let request = Request::post("/").header(header::HOST, ":5050").body(()).unwrap();
        assert_eq!(PageRules::default().check(&request, false), Ok(()));
        assert_eq!(decide("GET /state\nHost: .:5050", false, false), unknown("."));
    }

    #[test]
    fn answers_only_requests_that_name_this_server() {
        let long = format!("GET /state\nHost: {}", "a".repeat(60_000));
        for (request, expected) in [
            ("GET /state", Ok(())),
            ("GET /state\nHost: 10.0.0.1:5050", Ok(())),
            ("GET /state\nHost: [::1]:5050", Ok(())),
            ("GET /state\nHost: localhost:9999", Ok(())),
            ("GET /state\nHost: M1.example.org.:5050", Ok(())),
            ("GET /state\nHost: evil.example:5050", unknown("evil.example")),
            (
                "GET /state\nHost: m1.example.org.evil.example",
                unknown("m1.example.org.evil.example"),
            ),
            ("GET /state\nHost: 127.0.0.1.evil.example", unknown("127.0.0.1.evil.example")),
            (long.as_str(), unknown(&"a".repeat(NAME_CHARACTERS_MAX))),
            ("GET /state\nHost: m1", unknown("m1")),
            ("GET /state\nHost: localhost\nHost: localhost", Err(PageError::SeveralHosts)),
            ("GET /state\nHost: a b", Err(PageError::MalformedHost)),
            // HTTP/2 requests, which name the host in the URI, with and without an additional
            // `Host` header.
            ("POST http://m1.example.org:5050/mezzo.v1.master.Operator/Invoke", Ok(())),
            ("POST http://evil.example/api/v1", unknown("evil.example")),
            ("POST http://localhost/api/v1\nHost: evil.example", unknown("evil.example")),
            ("POST http://evil.example/api/v1\nHost: localhost", unknown("evil.example")),
        ] {
            assert_eq!(decide(request, false, false), expected, "{request}");
        }

        assert_eq!(decide("GET /state\nHost: other.example.org", false, true), Ok(()));
        let several = decide("GET /state\nHost: a\nHost: a", false, true);
        assert_eq!(several, Err(PageError::SeveralHosts));
    }

    #[test]
    fn refuses_requests_of_other_sites() {
        let host = "Host: localhost:5050";
        for (headers, is_answered) in [
            ("Content-Type: application/x-www-form-urlencoded", true),
            ("Sec-Fetch-Site: none", true),
            ("Sec-Fetch-Site: same-origin", true),
            // A proxy has changed `Host`, so it differs from `Origin`, but `Sec-Fetch-Site` is
            // unchanged.
            ("Sec-Fetch-Site: same-origin\nOrigin: https://mezzo.example.org", true),
            ("Sec-Fetch-Site: same-site", false),
            ("Sec-Fetch-Site: cross-site\nOrigin: http://localhost:5050", false),
            ("Sec-Fetch-Site: ", false),
            ("Origin: http://localhost:5050", true),
            ("Origin: http://localhost", false),
            ("Origin: http://localhost:31000", false),
            ("Origin: http://evil.example:5050", false),
            ("Origin: null", false),
            ("Origin: ", false),
        ] {
            for method in ["GET", "POST"] {
                let request = format!("{method} /quota\n{host}\n{headers}");
                let expected = if is_answered { Ok(()) } else { Err(PageError::OtherSite) };
                assert_eq!(decide(&request, false, false), expected, "{request}");
                assert_eq!(decide(&request, false, true), expected, "{request}");
            }
        }

        let link = "Sec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate\nSec-Fetch-Dest: document";
        for (request, is_answered) in
            [("GET /state", true), ("GET /logging/toggle?level=1", false), ("POST /quota", false)]
        {
            let result = decide(&format!("{request}\n{host}\n{link}"), false, false);
            assert_eq!(result.is_ok(), is_answered, "{request}");
        }

        // A web page tries to change the log level by loading the URL as an image. The browser
        // sends neither `Origin` nor `Sec-Fetch-Site`, so only `User-Agent` distinguishes the
        // request from curl's.
        let toggle = "GET /master/logging/toggle?level=1\nHost: 10.0.0.1\nUser-Agent: ";
        let image = format!("{toggle}Mozilla/5.0 (X11)");
        assert_eq!(decide(&image, false, false), Err(PageError::OtherSite));
        assert_eq!(decide(&format!("{toggle}curl/8.0"), false, false), Ok(()));
        let prefetch = format!("{image}\nSec-Fetch-Site: none\nSec-Purpose: prefetch");
        assert_eq!(decide(&prefetch, false, false), Err(PageError::OtherSite));

        let port_left_out = "POST /quota\nHost: m1.example.org\nOrigin: https://m1.example.org:443";
        assert_eq!(decide(port_left_out, false, true), Ok(()));
        assert_eq!(decide("POST /quota\nOrigin: http://a", false, true), Err(PageError::OtherSite));
    }

    #[test]
    fn refuses_log_level_change_from_browser_unless_same_origin() {
        for (query, header, is_answered) in [
            ("", "Sec-Fetch-Site: none", true),
            ("?level=3", "Sec-Fetch-Site: none", false),
            ("?level=3&jsonp=f", "Sec-Fetch-Site: cross-site", false),
            ("?level=3", "Sec-Fetch-Site: same-origin", true),
            // Node.js is not a browser, but its `fetch` sends this header.
            ("?level=3", "Sec-Fetch-Mode: cors", true),
        ] {
            let request = format!("GET /logging/toggle{query}\nHost: localhost\n{header}");
            assert_eq!(decide(&request, true, false).is_ok(), is_answered, "{request}");
        }
    }

    /// If browsers could reach the daemon at an address such as `0.0.0.0`, a web page could load a
    /// `/files` URL as an image, and learn from the `onload` event whether a file exists.
    #[test]
    fn refuses_browser_requests_to_aliases_of_loopback() {
        for host in ["0.0.0.0", "[::]", "[::ffff:7f00:1]", "[::ffff:0:0]"] {
            let request = format!("GET /files/browse?path=p\nHost: {host}:5051\nUser-Agent: ");
            let browser = decide(&format!("{request}Mozilla/5.0"), false, false);
            assert_eq!(browser, Err(PageError::OtherSite), "{host}");
            assert_eq!(decide(&format!("{request}curl/8.0"), false, false), Ok(()), "{host}");
        }
    }

    #[test]
    fn allows_cross_site_jsonp_only_if_enabled() {
        let script = "GET /state?jsonp=f\nHost: localhost\nSec-Fetch-Site: cross-site";
        assert_eq!(decide(script, false, false), Err(PageError::Jsonp));
        assert_eq!(decide(script, true, false), Ok(()));
        let plain = "GET /state\nHost: localhost\nSec-Fetch-Site: cross-site";
        assert_eq!(decide(plain, true, false), Err(PageError::OtherSite));
        let post = "POST /quota?jsonp=f\nHost: localhost\nSec-Fetch-Site: cross-site";
        assert_eq!(decide(post, true, false), Err(PageError::OtherSite));
        let socket = "GET /ui/api/socket?jsonp=f\nHost: localhost\nOrigin: http://evil.example\nUpgrade: websocket";
        assert_eq!(decide(socket, true, false), Err(PageError::OtherSite));
    }

    #[test]
    fn names_the_flag_that_allows_a_host() {
        let refusal = PageError::UnknownHost("mesos.example".to_owned());
        assert!(refusal.to_string().contains("--allowed-hosts=mesos.example"), "{refusal}");
        let grpc_headers =
            HeaderMap::from_iter([(header::CONTENT_TYPE, "application/grpc".parse().unwrap())]);
        assert_eq!(refusal.response(&HeaderMap::new()).status(), StatusCode::FORBIDDEN);
        assert_eq!(refusal.response(&grpc_headers).headers()["grpc-status"], "7");
    }
}
