//! HTTP checks: sends a GET request to a task.

use std::fmt::Write;
use std::pin::pin;

use ::http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use ::http::{Request, StatusCode, Uri};
use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use mezzo_agent_container::CheckOutcome;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::{Target, network, tls};

/// Maximum number of redirects per check.
const REDIRECTS_MAX: usize = 10;
/// Maximum size of the response head in bytes; a larger head fails the check.
const HEAD_MAX: usize = 64 * 1024;

/// The URL to request from the task.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LocalUrl {
    https: bool,
    ipv6: bool,
    port: u16,
    /// Percent-encoded path and query.
    path: String,
}

struct ResponseHead {
    status: StatusCode,
    location: Option<String>,
}

/// Runs an HTTP check and returns the final status code. Follows at most the redirects that lead
/// back to the task. For a redirect to anywhere else, returns the redirect's own status code.
pub(super) async fn run_probe(
    target: &Target,
    https: bool,
    ipv6: bool,
    port: u16,
    path: String,
    follows_redirects: bool,
) -> CheckOutcome {
    let mut url = LocalUrl { https, ipv6, port, path: percent_encode(&path) };
    for _ in 0..=REDIRECTS_MAX {
        let response = match request_head(target, &url).await {
            Ok(response) => response,
            Err(outcome) => return outcome,
        };

        let next = match response.location {
            Some(location) if follows_redirects && is_redirect(response.status) => {
                url.resolve_redirect(&location)
            }
            _ => None,
        };
        match next {
            Some(next) => url = next,
            None => return CheckOutcome::HttpStatus(response.status.as_u16()),
        }
    }
    CheckOutcome::Failed(format!("the HTTP check was redirected more than {REDIRECTS_MAX} times"))
}

fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

async fn request_head(target: &Target, url: &LocalUrl) -> Result<ResponseHead, CheckOutcome> {
    let stream = network::connect(target, url.ipv6, url.port).await;
    let stream = stream.map_err(|failure| match failure {
        network::ConnectFailure::Unavailable(reason) => CheckOutcome::Unavailable(reason),
        network::ConnectFailure::OnlyLoopback => network::only_loopback(url.port),
        network::ConnectFailure::Refused(error) => {
            CheckOutcome::Failed(format!("could not connect to port {}: {error}", url.port))
        }
    })?;

    let address = network::address(url.ipv6, url.port);
    let response = if url.https {
        let stream = tls::wrap(stream, address.ip()).await;
        let stream = stream.map_err(|error| {
            CheckOutcome::Failed(format!("the TLS handshake with the task failed: {error}"))
        })?;
        get(stream, &address.to_string(), &url.path).await
    } else {
        get(stream, &address.to_string(), &url.path).await
    };
    response.map_err(|error| CheckOutcome::Failed(format!("no valid HTTP response: {error}")))
}

/// Sends one request on a new connection. The response body is not read.
async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
) -> Result<ResponseHead, Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::get(path)
        .header(HOST, host)
        .header(USER_AGENT, concat!("mezzo-agent/", env!("CARGO_PKG_VERSION")))
        .header(ACCEPT, "*/*")
        .body(Empty::<Bytes>::new())?;

    // Limit the total bytes read. With only a buffer limit, a task could send `100 Continue`
    // forever and use up the agent's CPU time.
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(reader.take(2 * HEAD_MAX as u64), writer);
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(HEAD_MAX).handshake(TokioIo::new(stream)).await?;

    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        biased;
        // Poll the response future by reference, so that the branch below can still await it.
        response = &mut response => response?,
        // The connection ended first. A response that has already arrived is still used, even if
        // the connection ended with a protocol error.
        connection_result = connection => match (response.await, connection_result) {
            (Ok(response), _) => response,
            (Err(_), Err(error)) | (Err(error), Ok(())) => return Err(error.into()),
        },
    };

    let location = response.headers().get(LOCATION);
    Ok(ResponseHead {
        status: response.status(),
        location: location.and_then(|value| value.to_str().ok()).map(str::to_owned),
    })
}

impl LocalUrl {
    /// Resolves the `Location` of a redirect. Returns `None` if the location is not on the task
    /// itself.
    fn resolve_redirect(&self, location: &str) -> Option<LocalUrl> {
        let location = location.split('#').next().unwrap_or_default();
        let absolute = if let Some(rest) = location.strip_prefix("//") {
            let scheme = if self.https { "https" } else { "http" };
            format!("{scheme}://{rest}")
        } else if location.contains("://") {
            location.to_owned()
        } else {
            let path = match location.as_bytes().first() {
                Some(b'/') => location.to_owned(),
                Some(b'?') => format!("{}{location}", without_query(&self.path)),
                _ => {
                    let path = without_query(&self.path);
                    let directory = path.rfind('/').map_or("/", |index| &path[..=index]);
                    format!("{directory}{location}")
                }
            };
            return Some(LocalUrl { path: percent_encode(&path), ..self.clone() });
        };

        let (origin, path) = absolute.split_at(path_start(&absolute));
        let uri: Uri = format!("{origin}/").parse().ok()?;
        let https = match uri.scheme_str()? {
            "http" => false,
            "https" => true,
            _ => return None,
        };
        let ipv6 = match uri.host()? {
            "127.0.0.1" => false,
            "[::1]" => true,
            host if host.eq_ignore_ascii_case("localhost") => self.ipv6,
            _ => return None,
        };
        let port = uri.port_u16().unwrap_or(if https { 443 } else { 80 });
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Some(LocalUrl { https, ipv6, port, path: percent_encode(&path) })
    }
}

/// Returns the index of an absolute URL's path, or of its query if it has no path.
fn path_start(absolute: &str) -> usize {
    let authority_start = absolute.find("://").map_or(0, |index| index + 3);
    absolute[authority_start..]
        .find(['/', '?'])
        .map_or(absolute.len(), |index| authority_start + index)
}

fn without_query(path: &str) -> &str {
    path.split('?').next().unwrap_or_default()
}

/// Percent-encodes the bytes that are invalid in a request line. Existing escapes are kept.
fn percent_encode(path: &str) -> String {
    let mut text = String::with_capacity(path.len());
    for byte in path.bytes() {
        match byte {
            b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | b'#' => {
                // Writing to a string does not fail.
                let _ = write!(text, "%{byte:02X}");
            }
            0x21..=0x7e => text.push(char::from(byte)),
            _ => {
                let _ = write!(text, "%{byte:02X}");
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(path: &str) -> LocalUrl {
        LocalUrl { https: false, ipv6: false, port: 8080, path: path.to_owned() }
    }

    #[test]
    fn resolves_only_local_redirects() {
        let base = url("/a/b?q=1");
        for (location, path) in
            [("/x", "/x"), ("c", "/a/c"), ("?r=2", "/a/b?r=2"), ("/x y#z", "/x%20y"), ("", "/a/")]
        {
            assert_eq!(base.resolve_redirect(location), Some(url(path)), "{location}");
        }

        let secure = LocalUrl { https: true, port: 443, ..url("/l?x") };
        assert_eq!(base.resolve_redirect("https://localhost/l?x"), Some(secure.clone()));
        assert_eq!(
            secure.resolve_redirect("//127.0.0.1:8080"),
            Some(LocalUrl { https: true, ..url("/") })
        );
        let ipv6 = LocalUrl { ipv6: true, port: 1, ..url("/?q") };
        assert_eq!(base.resolve_redirect("http://[::1]:1?q"), Some(ipv6));

        for remote in
            ["http://example.com/", "ftp://127.0.0.1/", "http://10.0.0.1:8080/", "https://"]
        {
            assert_eq!(base.resolve_redirect(remote), None, "{remote}");
        }
    }

    #[test]
    fn percent_encodes_paths() {
        assert_eq!(percent_encode("/a%20b?x=[1]&y='ä'"), "/a%20b?x=[1]&y='%C3%A4'");
        assert_eq!(percent_encode("/a b\r\nHost: x"), "/a%20b%0D%0AHost:%20x");
        assert!(Request::get(percent_encode("/\"<>\\^`{|}\u{7f}[]!'()*;")).body(()).is_ok());
    }
}
