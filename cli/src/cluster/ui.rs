//! `mezzo ui`: a link to the web interface, and the proxy that spares browsers from trusting the
//! cluster's CA.
//!
//! ```text
//! browser ──HTTP on loopback──▶ proxy ──TLS──▶ any master ──▶ leader
//!     the proxy's cookie and key      the master's cookie and key
//! ```
//!
//! The user's certificate only creates the master's session, when the browser presents the link. No
//! forwarded request carries that certificate. `docs/operate/security.md` explains the threats.
//!
//! | Module | Contents |
//! |---|---|
//! | `route` | the requests that the page needs, and the checks of `Host` and `Origin` |
//! | `admission` | the link, and the secrets of the admitted browser |
//! | `proxy` | the server on loopback |
//! | `masters` | requests to the first master that answers |
//! | `error` | errors, and their HTTP statuses |
//!
//! The proxy serves one browser, and forwards no request body. A logout or Ctrl-C ends the session
//! on the masters.
//!
//! # Known risks
//! - Other users of the machine can use up the proxy's connections.
//! - A program that uses the port before or after the proxy shares the page's origin. It can read
//!   the editor's drafts with their variables, or leave a script that takes over the next login on
//!   that port. Drafts stay when a login expires; only a logout deletes them.

mod admission;
mod error;
mod masters;
mod proxy;
mod route;

use hyper::Method;
use serde::Deserialize;

use self::error::UiError;
use self::masters::Masters;
use crate::arguments::Global;
use crate::output::failure::{Failure, note};
use crate::output::{Format, json, print_text};

const SESSION_PATH: &str = "/ui/api/session";

#[derive(Debug, clap::Args)]
pub(crate) struct UiArguments {
    /// Serve the page on this port of 127.0.0.1, even if the cluster needs no proxy; 0 chooses a
    /// free port [default: a free port if the masters have TLS and no --web-url]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,

    /// Print a link to a master and exit, without a proxy. For scripts, and for masters whose
    /// certificate browsers already accept.
    #[arg(long, conflicts_with = "port")]
    direct: bool,
}

/// The response to `GET /ui/api/session`.
#[derive(Deserialize)]
struct Description {
    /// The leader's `--web-url`.
    url: Option<String>,
}

/// The response to `POST /ui/api/tickets`.
#[derive(Deserialize)]
struct Issued {
    /// `None` in a cluster without authentication.
    ticket: Option<String>,
}

/// Prints a link. If the link leads to the proxy, serves the page until the user interrupts the
/// command.
pub(crate) async fn ui(global: &Global, arguments: UiArguments) -> Result<(), Failure> {
    let master = global.connect().await?;
    let identity = global.identity()?;
    let is_encrypted = identity.is_encrypted();
    let masters = Masters::new(&global.master, identity).map_err(|error| Failure::of(&error))?;
    let failure =
        |error: UiError| Failure::from_error("could not log in to the web interface", &error);

    // This request also reports a refused identity now, instead of in the browser.
    let described =
        masters.call::<Description>(Method::GET, SESSION_PATH).await.map_err(failure)?;
    let web_url = described.into_body().url;
    let needs_proxy = is_encrypted && web_url.is_none() && !arguments.direct;
    if needs_proxy {
        note("browsers do not need the cluster's CA; if you have added it to a browser, remove it");
    }
    if needs_proxy || arguments.port.is_some() {
        return proxy::run(global, masters, arguments.port.unwrap_or(0)).await;
    }

    let issued = masters.call::<Issued>(Method::POST, "/ui/api/tickets").await.map_err(failure)?;
    let scheme = if is_encrypted { "https" } else { "http" };
    let origin = web_url.unwrap_or_else(|| format!("{scheme}://{}", master.address()));
    print_link(global.output, &origin, issued.body().ticket.as_deref())
}

fn print_link(format: Format, origin: &str, ticket: Option<&str>) -> Result<(), Failure> {
    // Browsers do not send the fragment, so a preview of the link does not use the ticket up.
    let fragment = ticket.map(|ticket| format!("#ticket={ticket}")).unwrap_or_default();
    let url = format!("{origin}/ui/{fragment}");
    match format {
        Format::Json => json::print_line(&serde_json::json!([{ "url": url }])),
        Format::Table => print_text(&format!("{url}\n")),
    }
}
