//! The server on loopback, which forwards the requests of one browser to the masters.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::Either;
use hyper::body::Incoming;
use hyper::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue, SET_COOKIE, TRANSFER_ENCODING, VIA,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Builder;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use mezzo_telemetry::chain;
use serde_json::{Value, json};
use tokio::io::{copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::admission::{Admission, Login, Secret, Ticket};
use super::error::UiError;
use super::masters::Masters;
use super::print_link;
use super::route::Route;
use crate::arguments::Global;
use crate::client::context::renew_certificate;
use crate::output::failure::{Failure, note, warn};
use crate::platform::interrupt::Interrupts;

/// Maximum number of open connections; further connections wait. Each takes two of the 256 files
/// that macOS allows.
const CONNECTIONS_MAX: usize = 100;
/// Maximum size of a request's head. It holds all the cookies that pages on other ports can set:
/// 180 of 4 KiB.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// Timeout for a request's head, which also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, which fails again at once while no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time for which an unreachable cluster can delay the end of the command.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A master's response, or the proxy's own.
type Reply = Response<Either<Incoming, String>>;
/// A connection's place among [`CONNECTIONS_MAX`]. A WebSocket keeps the place after the HTTP
/// exchange.
type Slot = Arc<OwnedSemaphorePermit>;

struct Proxy {
    global: Global,
    masters: Masters,
    /// The only valid `Host`. It is an IP address, because another user may listen at the IPv6
    /// address of `localhost`.
    host: String,
    /// Contains the port, so that the proxies of several clusters keep their own cookies.
    cookie_name: String,
    admission: Mutex<Admission>,
}

/// Prints the link, and serves the page on `port` until the user interrupts the command.
pub(super) async fn run(global: &Global, masters: Masters, port: u16) -> Result<(), Failure> {
    let mut interrupts = Interrupts::listen()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let failure = |error: std::io::Error| {
        Failure::from_error(format!("could not listen on {address}"), &error)
            .hint("choose another --port, or 0 for a free port")
    };
    let listener = TcpListener::bind(address).await.map_err(failure)?;
    let bound = listener.local_addr().map_err(failure)?;
    // Browsers leave out the default port.
    let host = if bound.port() == 80 { bound.ip().to_string() } else { bound.to_string() };

    let ticket = Secret::generate();
    print_link(global.output, &format!("http://{host}"), Some(ticket.as_str()))?;
    note("open this link within five minutes; it works once. Ctrl-C stops serving the page");

    let proxy = Arc::new(Proxy {
        global: global.clone(),
        masters,
        host,
        cookie_name: format!("mezzo-ui-{}", bound.port()),
        admission: Mutex::new(Admission::Waiting { ticket, issued: Instant::now() }),
    });
    tokio::select! {
        () = accept(listener, &proxy) => {}
        _ = interrupts.next() => {}
    }

    // The logout only tidies up: the session's secrets end with this process.
    let _ = timeout(LOGOUT_TIMEOUT, proxy.close()).await;
    Ok(())
}

async fn accept(listener: TcpListener, proxy: &Arc<Proxy>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        tokio::spawn(serve(Arc::clone(proxy), stream, Arc::new(slot)));
    }
}

async fn serve(proxy: Arc<Proxy>, stream: TcpStream, slot: Slot) {
    // The option only lowers the latency.
    let _ = stream.set_nodelay(true);

    let service = service_fn(move |request: Request<Incoming>| {
        let proxy = Arc::clone(&proxy);
        let slot = Arc::clone(&slot);
        // No request of the page has a body.
        async move { Ok::<_, Infallible>(proxy.respond(request.map(drop), slot).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // The client learns of an error when its connection closes.
    let _ = connection.with_upgrades().await;
}

impl Proxy {
    async fn respond(&self, request: Request<()>, slot: Slot) -> Reply {
        let mut reply = match self.answer(request, slot).await {
            Ok(reply) => reply,
            Err(error) => {
                json_reply(error.status(), &json!({ "message": chain(&error).to_string() }))
            }
        };
        // The page then hides its login form.
        reply.headers_mut().insert(VIA, HeaderValue::from_static("1.1 mezzo-ui"));
        reply
    }

    async fn answer(&self, mut request: Request<()>, slot: Slot) -> Result<Reply, UiError> {
        let route = Route::of(&request, &self.host)?;
        if route == Route::LogIn {
            return self.log_in(&request).await;
        }
        if route == Route::File {
            return self
                .forward(route, &request, Request::builder().uri(request.uri().path()))
                .await;
        }

        let login = self.admission.lock().await.login_of(&request, &self.cookie_name);
        let login = login.ok_or(UiError::NotAdmitted)?;
        if route == Route::LogOut {
            self.end(&login).await;
            self.masters.log_out(&login.session).await?;
            let reply = Response::builder().status(StatusCode::NO_CONTENT);
            return Ok(reply.body(Either::Right(String::new()))?);
        }

        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();
        let mut reply = self.forward(route, &request, login.session.request(path, query)).await?;
        if reply.status() == StatusCode::UNAUTHORIZED {
            self.end(&login).await;
        }
        if reply.status() == StatusCode::SWITCHING_PROTOCOLS {
            let browser = upgrade::on(&mut request);
            let master = upgrade::on(&mut reply);
            tokio::spawn(async move {
                let _slot = slot;
                // Both ends learn of an error when their connections close.
                login.ended.run_until_cancelled(tunnel(browser, master)).await;
            });
        }
        Ok(reply)
    }

    /// Completes `forwarded` with the method and the allowed headers of `request`, and sends it to
    /// a master.
    async fn forward(
        &self,
        route: Route,
        request: &Request<()>,
        mut forwarded: Builder,
    ) -> Result<Reply, UiError> {
        for &name in route.forwarded_headers() {
            if let Some(value) = request.headers().get(name) {
                forwarded = forwarded.header(name, value);
            }
        }
        let mut response = self.masters.forward(forwarded.method(request.method())).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().remove(CONNECTION);
            response.headers_mut().remove(TRANSFER_ENCODING);
        }
        Ok(response.map(Either::Left))
    }

    /// Exchanges the link's ticket for a cookie and a key. The link stays valid if the masters
    /// create no session.
    async fn log_in(&self, request: &Request<()>) -> Result<Reply, UiError> {
        // The lock is held throughout, so that only one of two concurrent requests gets the login.
        let mut admission = self.admission.lock().await;
        match admission.check_ticket(request, Instant::now()) {
            Ticket::Valid => {}
            Ticket::Unknown => return Err(UiError::TicketInvalid),
            Ticket::Expired => {
                *admission = self.issue_link("the link has expired");
                return Err(UiError::TicketInvalid);
            }
        }

        // The command may have run for days.
        renew_certificate(&self.global).await;
        let session = self.masters.log_in().await;
        let session =
            session.inspect_err(|error| warn(&format!("could not log in: {}", chain(error))))?;
        let login = Arc::new(Login::new(session));
        *admission = Admission::Admitted(Arc::clone(&login));

        let body = json!({
            "principal": login.session.principal,
            "expires": login.session.expires,
            "key": login.key.as_str(),
        });
        let name = &self.cookie_name;
        let value = login.cookie.as_str();
        let cookie = format!("{name}={value}; Path=/ui/api; HttpOnly; SameSite=Strict");
        let cookie = HeaderValue::try_from(cookie).map_err(hyper::http::Error::from)?;
        let mut reply = json_reply(StatusCode::OK, &body);
        reply.headers_mut().insert(SET_COOKIE, cookie);
        Ok(reply)
    }

    /// Ends the browser's login. The new link has the same origin, so the page keeps the drafts of
    /// its editor.
    async fn end(&self, login: &Login) {
        let mut admission = self.admission.lock().await;
        if !login.ended.is_cancelled() {
            login.ended.cancel();
            *admission = self.issue_link("the login has ended");
        }
    }

    fn issue_link(&self, reason: &str) -> Admission {
        note(&format!("{reason}; this new link works once, within five minutes:"));
        let origin = format!("http://{}", self.host);
        let ticket = Secret::generate();
        // A script may have closed the output after the first link.
        let _ = print_link(self.global.output, &origin, Some(ticket.as_str()));
        Admission::Waiting { ticket, issued: Instant::now() }
    }

    async fn close(&self) -> Result<(), UiError> {
        match &*self.admission.lock().await {
            Admission::Admitted(login) => self.masters.log_out(&login.session).await,
            Admission::Waiting { .. } => Ok(()),
        }
    }
}

fn json_reply(status: StatusCode, body: &Value) -> Reply {
    let mut reply = Response::new(Either::Right(body.to_string()));
    *reply.status_mut() = status;
    for (name, value) in [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        reply.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    reply
}

/// Copies a WebSocket's bytes until either end closes. A frozen master would never close its half.
async fn tunnel(browser: OnUpgrade, master: OnUpgrade) -> hyper::Result<()> {
    let (mut from_browser, mut to_browser) = split(TokioIo::new(browser.await?));
    let (mut from_master, mut to_master) = split(TokioIo::new(master.await?));
    tokio::select! {
        _ = copy(&mut from_browser, &mut to_master) => {}
        _ = copy(&mut from_master, &mut to_browser) => {}
    }
    Ok(())
}
