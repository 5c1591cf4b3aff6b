//! The headers that a proxy reads, removes and adds (RFC 9110, section 7.6).

use std::net::IpAddr;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;

/// Headers that describe one connection, in addition to those that `Connection` lists.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Returns the host and port that a request is for, or `None` if they are missing, ambiguous or malformed.
pub(crate) fn authority(request: &Parts) -> Option<Authority> {
    let mut hosts = request.headers.get_all(header::HOST).iter();
    let authority = match (request.uri.authority(), hosts.next(), hosts.next()) {
        (Some(absolute), _, None) => absolute.clone(),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok()?,
        _ => return None,
    };
    (!authority.as_str().contains('@')).then_some(authority)
}

/// Returns whether a message asks for, or confirms, an upgrade to WebSocket. Other upgrades are not passed on: with
/// `h2c`, a client could send requests whose headers the router never sees.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    let protocol = headers.get(header::UPGRADE).map_or(&[][..], HeaderValue::as_bytes);
    protocol.eq_ignore_ascii_case(b"websocket")
        && connection_options(headers).contains(&header::UPGRADE)
}

/// Removes the headers that describe the sender's connection, but keeps an upgrade to WebSocket.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let is_websocket = is_websocket(headers);
    // The length of a chunked message is not to be trusted: the next hop could find a second message in its body.
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    for name in connection_options(headers).iter().map(HeaderName::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
    if is_websocket {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
}

/// Turns a client's headers into the headers for the backend.
pub(crate) fn rewrite_request(headers: &mut HeaderMap, authority: &Authority, client: IpAddr) {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    remove_hop_by_hop(headers);
    if is_chunked {
        // Without this header, hyper assumes that a GET request has no body.
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    // The router sends `100 Continue` itself.
    headers.remove(header::EXPECT);
    for name in Vec::from_iter(headers.keys().filter(|name| describes_client(name)).cloned()) {
        headers.remove(name);
    }
    let client = client.to_string();
    let port = authority.port_u16().unwrap_or(80).to_string();
    for (name, value) in [
        ("host", authority.as_str()),
        ("x-forwarded-for", &client),
        ("x-forwarded-host", authority.as_str()),
        ("x-forwarded-port", &port),
        ("x-forwarded-proto", "http"),
    ] {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    }
}

/// Returns whether backends expect a header to come from their proxy, so that a client must not set it. CGI and WSGI
/// do not distinguish `_` from `-`.
fn describes_client(name: &HeaderName) -> bool {
    let name = name.as_str().replace('_', "-");
    name.starts_with("x-forwarded-") || name == "forwarded" || name == "x-real-ip"
}

fn connection_options(headers: &HeaderMap) -> Vec<HeaderName> {
    let lists = headers.get_all(header::CONNECTION).iter().flat_map(HeaderValue::to_str);
    lists.flat_map(|list| list.split(',')).filter_map(|name| name.trim().parse().ok()).collect()
}
