//! Answers one request: with an ACME challenge, a redirect, an error, or the response of a backend.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;

use crate::attempts::Attempts;
use crate::client::Client;
use crate::connection::Answer;
use crate::download::{Download, Source};
use crate::error::ProxyError;
use crate::limits::{FOREVER, HEADERS_MAX, PAGE_TIMEOUT};
use crate::record::Record;
use crate::table::{Entry, Options};
use crate::transfer::{Transfer, UploadState};
use crate::upload::Upload;
use crate::{forwarded, headers};

pub(crate) fn respond(
    transfer: Rc<Transfer>,
    request: Request<Incoming>,
) -> impl Future<Output = Response<Download>> {
    // Outside of the future, which would otherwise keep room for the request and for its parts.
    let (mut head, body) = request.into_parts();
    let upload = Upload::new(body, &head.headers, &transfer);
    let is_http2_upload = transfer.version == Version::HTTP_2 && !upload.is_end_stream();

    async move {
        let mut record = Record::new(&transfer.client, Some(&head), transfer.active_at());
        let mut response =
            route(&transfer, &mut head, upload, &mut record).await.unwrap_or_else(|error| {
                record.error = Some(error);
                text(error.status(), format!("{error}\n"))
            });

        if matches!(response.body(), Source::Text(_)) {
            transfer.idle_limit.update(|limit| limit.min(PAGE_TIMEOUT));
            if head.method == Method::HEAD || !transfer.may_wait() {
                *response.body_mut() = Source::Empty;
            }
        }

        let status = response.status();
        transfer.start_phase();
        record.set_status(status, transfer.active_at());

        let mut response = response.map(|source| Download::new(source, status, record, transfer));
        if is_http2_upload && !status.is_success() {
            Box::pin(response.body_mut().read_ahead()).await;
        }
        response
    }
}

async fn route(
    transfer: &Rc<Transfer>,
    head: &mut Parts,
    upload: Upload,
    record: &mut Record,
) -> Result<Response<Source>, ProxyError> {
    if head.headers.len() > HEADERS_MAX {
        return Err(ProxyError::TooManyHeaders);
    }

    let client = &transfer.client;
    let authority = headers::authority(head).ok_or(ProxyError::BadRequest)?;
    let has_path = head.uri.path().starts_with('/')
        || head.method == Method::OPTIONS && head.uri.path() == "*";
    if head.method == Method::CONNECT || !has_path {
        return Err(ProxyError::BadRequest);
    }

    // ACME challenges come first, because they need neither a route nor TLS.
    let host = authority.host();
    if let Some(challenges) = &client.config().challenges
        && let Some(answer) = challenges.ask(host, head)
        && let Some(authorization) = answer.await
    {
        return Ok(text(StatusCode::OK, authorization));
    }

    let found = client.shared().table.find(host, head.uri.path(), client.is_tls);
    if found.is_err() {
        client.shared().unrouted_requests.fetch_add(1, Relaxed);
    }
    let route = record.set_route(found?);
    let options = *route.options.read();

    let proxy_has_tls = forwarded::proxy_has_tls(&head.headers, client);
    let is_secure = proxy_has_tls.unwrap_or(client.is_tls);
    if options.requires_tls && !is_secure {
        // The clients of a balancer do not see the router's ports.
        let port = if proxy_has_tls.is_some() { None } else { client.config().https_port };
        return redirect(host, port, &head.uri);
    }

    let may_upgrade = head.extensions.remove::<OnUpgrade>().is_some()
        && !options.is_grpc
        && upload.is_end_stream();
    let is_websocket = may_upgrade && headers::is_websocket(&head.headers);
    headers::rewrite_request(head, upload.size_hint().exact(), is_websocket)?;
    address_to_backend(head, authority, client, is_secure, options.is_grpc)?;

    transfer.admit(route)?;
    let (mut response, connection) = forward(transfer, route, options, head, upload).await?;
    record.set_backend(&connection.lease);
    rewrite_response(&mut response, is_websocket)?;
    Ok(response.map(|body| Source::Backend(body, connection)))
}

/// Sets the target, the protocol and the origin of a request.
fn address_to_backend(
    head: &mut Parts,
    authority: Authority,
    client: &Client,
    is_secure: bool,
    is_grpc: bool,
) -> Result<(), ProxyError> {
    let host = match head.headers.get(HOST) {
        Some(host) if head.uri.authority().is_none() => host.clone(),
        _ => {
            let host =
                HeaderValue::from_str(authority.as_str()).map_err(|_| ProxyError::BadRequest)?;
            head.headers.insert(HOST, host.clone());
            host
        }
    };
    forwarded::describe_client(&mut head.headers, client, host, authority.port_u16(), is_secure);

    let mut target = std::mem::take(&mut head.uri).into_parts();
    target.scheme = is_grpc.then_some(Scheme::HTTP);
    target.authority = is_grpc.then_some(authority);
    head.uri = Uri::from_parts(target).map_err(|_| ProxyError::BadRequest)?;
    head.version = if is_grpc { Version::HTTP_2 } else { Version::HTTP_11 };
    if is_grpc {
        head.headers.remove(HOST);
    }
    Ok(())
}

/// Gets a backend's response within the route's time limit.
async fn forward(
    transfer: &Rc<Transfer>,
    route: &Entry,
    options: Options,
    head: &Parts,
    upload: Upload,
) -> Result<Answer, ProxyError> {
    let limits = &transfer.client.config().limits;
    // A gRPC stream may be silent for hours, and a call carries its own deadline.
    let is_call = options.is_grpc && transfer.version == Version::HTTP_2;
    transfer.is_call.set(is_call);
    let route_timeout = options.timeout.or(is_call.then_some(FOREVER));
    let timeout = route_timeout.unwrap_or(limits.response);
    // The idle limit must not abort a request that is about to get 504.
    transfer.idle_limit.set(timeout + limits.idle);

    let [mut patience, mut alarm] = transfer.client.alarms.take();
    let mut attempts = Attempts::new(route, transfer, &mut patience, head, upload);
    let overdue = async {
        alarm.until(|| transfer.deadline(timeout)).await;
        match transfer.upload.get() {
            UploadState::WaitingForClient if !is_call => ProxyError::SlowClient,
            _ => ProxyError::Timeout,
        }
    };
    // A held request may have the same deadline, and gets the more precise error from the first
    // arm.
    let result = tokio::select! {
        biased;
        result = attempts.run() => result,
        error = overdue => Err(error),
    };

    transfer.client.alarms.set([patience, alarm]);
    transfer.idle_limit.set(limits.idle.max(route_timeout.unwrap_or_default()));
    result
}

fn rewrite_response(
    response: &mut Response<Incoming>,
    is_websocket: bool,
) -> Result<(), ProxyError> {
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if is_upgrade && !(is_websocket && headers::is_websocket(response.headers())) {
        return Err(ProxyError::Backend);
    }

    headers::remove_hop_by_hop(response.headers_mut(), is_upgrade)
        .map_err(|_| ProxyError::Backend)?;
    if response.status() == StatusCode::NO_CONTENT {
        // HTTP/2 clients refuse a length here, which HTTP/1 clients ignore.
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    *response.version_mut() = Version::HTTP_11;
    Ok(())
}

fn redirect(host: &str, port: Option<u16>, uri: &Uri) -> Result<Response<Source>, ProxyError> {
    let port = port.filter(|port| *port != 443).map(|port| format!(":{port}")).unwrap_or_default();
    let path = uri.path().trim_start_matches('*');
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = HeaderValue::try_from(format!("https://{host}{port}{path}{query}"));
    let mut response =
        text(StatusCode::PERMANENT_REDIRECT, "this route requires HTTPS\n".to_owned());
    response.headers_mut().insert(LOCATION, location.map_err(|_| ProxyError::BadRequest)?);
    // A browser would otherwise keep the redirect after a rollback to HTTP.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

fn text(status: StatusCode, text: String) -> Response<Source> {
    let mut response = Response::new(Source::Text(text.into()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    *response.status_mut() = status;
    response
}
