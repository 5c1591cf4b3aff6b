//! The files of the page, which the build script compresses and embeds.

use std::collections::HashMap;
use std::io::Read;
use std::sync::LazyLock;

use axum::response::{IntoResponse, Redirect, Response};
use flate2::read::GzDecoder;
use http::{Method, StatusCode, header};

/// The path below `/ui/` and the gzip data of each file.
static COMPRESSED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The files for clients that do not accept gzip, which no browser needs.
static PLAIN: LazyLock<HashMap<&str, Vec<u8>>> = LazyLock::new(|| {
    let decompress = |&(name, compressed): &(&'static str, &[u8])| {
        let mut plain = Vec::new();
        GzDecoder::new(compressed).read_to_end(&mut plain).ok().map(|_| (name, plain))
    };
    COMPRESSED.iter().filter_map(decompress).collect()
});

/// Inline styles are allowed because the editor creates its style sheet at run time.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; \
    style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'";

/// Answers a request for `/`, for a file of the page, or for one of the page's routes. Returns
/// `None` for other requests, including those below `/ui/api/`.
pub fn serve_file(method: &Method, path: &str, accepts_gzip: bool) -> Option<Response> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    if matches!(path, "/" | "/ui") {
        return Some(Redirect::temporary("/ui/").into_response());
    }

    let path = path.strip_prefix("/ui/").filter(|path| !path.starts_with("api/"))?;
    // The names of assets contain the hash of their content.
    let is_asset = path.starts_with("assets/");
    let find = |path| COMPRESSED.iter().find(|(name, _)| *name == path);
    let fallback = if is_asset { None } else { find("index.html") };
    let Some(&(name, compressed)) = find(path).or(fallback) else {
        let message = "this version of the web interface has no such file; reload the page\n";
        return Some((StatusCode::NOT_FOUND, message).into_response());
    };

    let headers = [
        (header::CONTENT_TYPE, content_type(name)),
        (header::CACHE_CONTROL, if is_asset { "max-age=31536000, immutable" } else { "no-cache" }),
        (header::VARY, "Accept-Encoding"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    Some(if accepts_gzip {
        (headers, [(header::CONTENT_ENCODING, "gzip")], compressed).into_response()
    } else {
        (headers, PLAIN.get(name)?.as_slice()).into_response()
    })
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    }
}
