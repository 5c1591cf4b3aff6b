//! The headers that describe a connection or the length of a message (RFC 9110, section 7.6).

use http::Version;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;

use crate::error::ProxyError;
use crate::forwarded::describes_client;

/// Returns the host and port that a request is for, or `None` if they are missing, ambiguous or
/// malformed.
pub(crate) fn authority(request: &Parts) -> Option<Authority> {
    let mut hosts = request.headers.get_all(header::HOST).iter();
    let authority = match (request.uri.authority(), hosts.next(), hosts.next()) {
        (Some(absolute), _, None) => absolute.clone(),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok()?,
        _ => return None,
    };
    is_host_and_port(&authority).then_some(authority)
}

/// Returns false if anything but a port accompanies the host. Apps build links from the whole text.
fn is_host_and_port(authority: &Authority) -> bool {
    let Some(rest) = authority.as_str().strip_prefix(authority.host()) else { return false };

    match rest.strip_prefix(':') {
        None => rest.is_empty(),
        // An empty port stands for the default (RFC 3986, section 3.2.3).
        Some("") => true,
        Some(port) => !port.starts_with('+') && port.parse::<u16>().is_ok(),
    }
}

/// Returns whether a message asks for, or confirms, an upgrade to WebSocket. Other upgrades are not
/// passed on: with `h2c`, a client could send requests whose headers the router never sees.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    has_element(headers, &header::UPGRADE, "websocket")
        && has_element(headers, &header::CONNECTION, "upgrade")
}

/// Removes the headers that describe the sender's connection. Fails for a transfer coding that
/// hyper does not decode.
pub(crate) fn remove_hop_by_hop(
    headers: &mut HeaderMap,
    is_websocket: bool,
) -> Result<(), ProxyError> {
    if headers.contains_key(header::TRANSFER_ENCODING) {
        let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
        let is_chunked =
            codings.next().is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(b"chunked"));
        if !is_chunked || codings.next().is_some() {
            return Err(ProxyError::TransferCoding);
        }
        // The length of a chunked message is not to be trusted: the next hop could find a second
        // message in its body.
        headers.remove(header::CONTENT_LENGTH);
    }

    let options = elements(headers, &header::CONNECTION).filter(|name| !is_hop_by_hop(name));
    for name in Vec::from_iter(options.flat_map(HeaderName::try_from)) {
        // Balancers pass `Connection` on, so a client could use it to remove their headers.
        if !describes_client(name.as_str()) {
            headers.remove(name);
        }
    }
    while let Some(name) = headers.keys().find(|name| is_hop_by_hop(name.as_str())).cloned() {
        headers.remove(name);
    }

    if is_websocket {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
    Ok(())
}

/// Turns a client's headers into the headers for the backend. `length` is the size of the body, if
/// it is known.
pub(crate) fn rewrite_request(
    request: &mut Parts,
    length: Option<u64>,
    is_websocket: bool,
) -> Result<(), ProxyError> {
    let headers = &mut request.headers;
    let accepts_trailers = has_element(headers, &header::TE, "trailers");
    remove_hop_by_hop(headers, is_websocket)?;
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    // The framing comes from the body that the router sends, so the backend cannot disagree about
    // its end.
    let had_length = headers.remove(header::CONTENT_LENGTH).is_some();
    match length {
        Some(0) if !had_length => None,
        Some(length) => headers.insert(header::CONTENT_LENGTH, length.into()),
        None => headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };

    // The upload adds this header again if the backend's answer can reach the client.
    headers.remove(header::EXPECT);

    // HTTP/2 splits this header, but HTTP/1 allows only one (RFC 9113, section 8.2.3).
    if request.version == Version::HTTP_2
        && headers.get_all(header::COOKIE).iter().nth(1).is_some()
        && let Some(cookies) = join(headers.get_all(header::COOKIE), "; ")
    {
        headers.insert(header::COOKIE, cookies);
    }
    Ok(())
}

/// Returns the elements of a comma-separated list, from all headers with this name.
pub(crate) fn elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
    let elements = lists.flat_map(|list| list.split(|byte| *byte == b','));
    elements.map(|element| str::from_utf8(element.trim_ascii()).unwrap_or_default())
}

pub(crate) fn join<'a>(
    values: impl IntoIterator<Item = &'a HeaderValue>,
    separator: &str,
) -> Option<HeaderValue> {
    let values = Vec::from_iter(values.into_iter().map(HeaderValue::as_bytes));
    HeaderValue::try_from(values.join(separator.as_bytes())).ok()
}

fn has_element(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    elements(headers, name).any(|element| element.eq_ignore_ascii_case(wanted))
}

/// Returns whether a header describes one connection, even if `Connection` does not list it.
pub(crate) fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "transfer-encoding"
            | "upgrade"
    )
}
