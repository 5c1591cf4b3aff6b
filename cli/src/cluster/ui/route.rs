//! Decides which requests the proxy answers, from their method, path, `Host` and `Origin`.

use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request};

use super::error::UiError;

/// A request that the page needs. Everything else that the page does passes through its WebSocket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// A file of the page. The files are public, and the browser needs them to present its link.
    File,
    LogIn,
    LogOut,
    Session,
    Socket,
    Download,
}

impl Route {
    /// Returns the route of a request to the proxy, whose own address is `host`.
    pub(super) fn of<B>(request: &Request<B>, host: &str) -> Result<Self, UiError> {
        let headers = request.headers();
        // After DNS rebinding, `Host` still names the attacker's site.
        if request.uri().authority().is_some() || !headers.get_all(HOST).iter().eq([host]) {
            return Err(UiError::OtherHost);
        }
        let route = Self::find(request.method(), request.uri().path());
        let route = route.ok_or(UiError::NotForwarded)?;

        let own_origin = format!("http://{host}");
        if headers.get_all(ORIGIN).iter().any(|origin| origin != own_origin.as_str()) {
            return Err(UiError::OtherSite);
        }

        // A page on another port of this machine is `same-site`. Its images and frames have no
        // `Origin`.
        let is_other_site = headers
            .get("sec-fetch-site")
            .is_some_and(|site| site != "same-origin" && site != "none");
        // The user may click the link in a terminal that is itself a web page.
        let opens_page = route == Self::File
            && headers.get("sec-fetch-dest").is_some_and(|kind| kind == "document");
        if is_other_site && !opens_page {
            return Err(UiError::OtherSite);
        }
        Ok(route)
    }

    fn find(method: &Method, path: &str) -> Option<Self> {
        let segments = Vec::from_iter(path.strip_prefix('/')?.split('/'));
        if segments.contains(&"..") {
            return None;
        }

        match (method.as_str(), segments.as_slice()) {
            ("POST", ["ui", "api", "session"]) => Some(Self::LogIn),
            ("DELETE", ["ui", "api", "session"]) => Some(Self::LogOut),
            ("GET", ["ui", "api", "session"]) => Some(Self::Session),
            ("GET", ["ui", "api", "socket"]) => Some(Self::Socket),
            ("GET", ["ui", "api", "agents", _, "download"]) => Some(Self::Download),
            (_, ["ui", "api", ..]) => None,
            ("GET" | "HEAD", [""] | ["ui", ..]) => Some(Self::File),
            _ => None,
        }
    }

    /// Returns the names of the browser's headers that the master gets.
    pub(super) fn forwarded_headers(self) -> &'static [&'static str] {
        match self {
            Self::File => &["accept-encoding"],
            Self::Socket => {
                &["connection", "upgrade", "sec-websocket-key", "sec-websocket-version"]
            }
            Self::LogIn | Self::LogOut | Self::Session | Self::Download => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "127.0.0.1:4000";

    fn route(line: &str, headers: &[(&str, &str)]) -> Result<Route, UiError> {
        let (method, target) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(target);
        for &(name, value) in headers {
            request = request.header(name, value);
        }
        Route::of(&request.body(()).unwrap(), OWN)
    }

    #[test]
    fn forwards_only_requests_of_the_page() {
        for (line, expected) in [
            ("GET /", Some(Route::File)),
            ("GET /ui/tasks/a/b?tab=logs", Some(Route::File)),
            ("GET /ui/api/socket?key=k", Some(Route::Socket)),
            ("GET /ui/api/agents/a/download?path=stdout", Some(Route::Download)),
            ("POST /ui/api/session?ticket=t", Some(Route::LogIn)),
            ("POST /ui/api/tickets", None),
            ("GET /ui/api/scheduler/v2/apps", None),
            ("GET /ui/api/session/", None),
            ("GET /ui/api", None),
            ("GET /ui/../state", None),
            ("GET /master/ui/api/session", None),
            ("GET //ui/api/session", None),
            ("GET /state", None),
            ("POST /api/v1", None),
            ("POST /ui/", None),
            ("OPTIONS *", None),
        ] {
            assert_eq!(route(line, &[("host", OWN)]).ok(), expected, "{line}");
        }
    }

    #[test]
    fn refuses_other_hosts() {
        for (line, headers) in [
            ("GET /ui/", &[][..]),
            ("GET /ui/", &[("host", "evil.example:4000")]),
            ("GET /ui/", &[("host", "127.0.0.1:4001")]),
            ("GET /ui/", &[("host", OWN), ("host", "evil.example")]),
            ("GET http://evil.example/ui/", &[("host", OWN)]),
        ] {
            assert!(matches!(route(line, headers), Err(UiError::OtherHost)), "{headers:?}");
        }
    }

    #[test]
    fn other_sites_and_ports_may_only_link_to_the_page() {
        for header in [
            ("origin", "http://127.0.0.1:4001"),
            ("origin", "http://evil.example"),
            ("origin", "null"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "cross-site"),
        ] {
            for line in ["GET /ui/", "GET /ui/api/socket", "POST /ui/api/session"] {
                let refused = route(line, &[("host", OWN), header]);
                assert!(matches!(refused, Err(UiError::OtherSite)), "{line} {header:?}");
            }
        }

        let link =
            [("host", OWN), ("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")];
        assert!(route("GET /ui/", &link).is_ok());
        assert!(route("GET /ui/api/agents/a/download", &link).is_err());
    }
}
