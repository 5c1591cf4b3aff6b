//! The headers that tell a backend about the client. Only trusted proxies may send them.

use std::net::IpAddr;

use http::header::{FORWARDED, HeaderMap, HeaderName, HeaderValue};

use crate::client::Client;
use crate::header_names::remove_forged;
use crate::headers::{elements, join};

pub(crate) static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Returns whether a trusted proxy received the request over TLS, or `None` if no such proxy
/// reports the protocol.
pub(crate) fn proxy_has_tls(headers: &HeaderMap, client: &Client) -> Option<bool> {
    if !client.is_trusted() {
        return None;
    }

    let scheme = elements(headers, &PROTO).next().or_else(|| {
        let mut pairs = elements(headers, &FORWARDED)
            .next()?
            .split(';')
            .filter_map(|pair| pair.split_once('='));
        let (_, scheme) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("proto"))?;
        Some(scheme.trim_matches('"'))
    })?;
    Some(scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss"))
}

/// Returns the nearest address on the request's way that is not a trusted proxy. Earlier addresses
/// may be forged.
pub(crate) fn origin(headers: &HeaderMap, client: &Client) -> IpAddr {
    let mut earlier = elements(headers, &FOR).rev();
    let mut address = client.address();
    while client.config().trusts(address)
        && let Some(Ok(previous)) = earlier.next().map(str::parse)
    {
        address = previous;
    }
    address
}

/// Adds the client's address, and the host, port and protocol that it asked for. A trusted proxy's
/// values stay.
pub(crate) fn describe_client(
    headers: &mut HeaderMap,
    client: &Client,
    host: HeaderValue,
    port: Option<u16>,
    is_secure: bool,
) {
    remove_forged(headers, client.is_trusted());

    let addresses = if client.is_trusted() {
        join(headers.get_all(&FOR).iter().chain([&client.forwarded_for]), ", ")
    } else {
        None
    };
    headers.insert(&FOR, addresses.unwrap_or_else(|| client.forwarded_for.clone()));

    let (scheme, default_port) = if is_secure { ("https", "443") } else { ("http", "80") };
    headers.entry(&HOST).or_insert(host);
    headers
        .entry(&PORT)
        .or_insert(port.map_or(HeaderValue::from_static(default_port), HeaderValue::from));
    headers.entry(&PROTO).or_insert(HeaderValue::from_static(scheme));
}

/// Returns whether backends expect a header to come from their proxy.
pub(crate) fn describes_client(name: &str) -> bool {
    name.starts_with("x-forwarded-") || name == "forwarded" || name == "x-real-ip"
}
