//! A registry whose answers a test can change.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Once};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::RwLock;

use super::http::{Request, Response, Server};
use super::image::TestImage;

/// Receives a request and the correct response, and returns the response to send.
type Filter = Arc<dyn Fn(&Request, Response) -> Response + Send + Sync>;

pub struct Registry {
    server: Server,
    state: Arc<RwLock<State>>,
}

#[derive(Default)]
struct State {
    /// Response bodies, by URL path.
    content: BTreeMap<String, Vec<u8>>,
    filter: Option<Filter>,
}

impl Registry {
    pub fn start() -> Registry {
        Registry::start_on("127.0.0.1")
    }

    pub fn start_on(ip: &str) -> Registry {
        let state = Arc::<RwLock<State>>::default();
        let shared = state.clone();
        let server = Server::start(ip, move |request| {
            let state = shared.read();
            let response = state.respond(request);
            let filter = state.filter.clone();
            drop(state);

            match filter {
                Some(filter) => filter(request, response),
                None => response,
            }
        });
        Registry { server, state }
    }

    /// Adds an image with the tag `latest`, and returns its reference.
    pub fn push(&self, repository: &str, image: &TestImage) -> String {
        let content = &mut self.state.write().content;
        for (digest, blob) in &image.blobs {
            for kind in ["blobs", "manifests"] {
                content.insert(format!("/v2/{repository}/{kind}/{digest}"), blob.clone());
            }
        }
        for name in ["latest", &image.digest()] {
            content.insert(format!("/v2/{repository}/manifests/{name}"), image.manifest_bytes());
        }
        format!("{}/{repository}:latest", self.host())
    }

    pub fn filter(&self, filter: impl Fn(&Request, Response) -> Response + Send + Sync + 'static) {
        self.state.write().filter = Some(Arc::new(filter));
    }

    /// Delays the responses for targets that contain `part`, until the test calls `call_once` on
    /// the returned value.
    pub fn hold_back(&self, part: &str) -> Arc<Once> {
        let gate = Arc::new(Once::new());
        let part = part.to_owned();
        let shared = gate.clone();
        self.filter(move |request, response| {
            if request.is_get_of(&part) {
                shared.wait();
            }
            response
        });
        gate
    }

    pub fn clear_filter(&self) {
        self.state.write().filter = None;
    }
}

impl Deref for Registry {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl State {
    fn respond(&self, request: &Request) -> Response {
        let path = request.target.split('?').next().unwrap();
        let Some(body) = self.content.get(path) else { return Response::new(404, "") };
        let Some(range) = request.header("range") else { return Response::new(200, &body[..]) };
        let start: usize = range.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
        let range = format!("bytes {start}-{}/{}", body.len() - 1, body.len());
        Response::new(206, &body[start..]).header("content-range", &range)
    }
}

pub fn has_password(request: &Request, user: &str, password: &str) -> bool {
    let expected = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
    request.header("authorization") == Some(&expected)
}

pub fn challenge(header: &str) -> Response {
    Response::new(401, "").header("www-authenticate", header)
}

/// Returns `response` if the request has the user `alice` and the password `secret`, and a login
/// challenge otherwise.
pub fn only_for_alice(request: &Request, response: Response) -> Response {
    if has_password(request, "alice", "secret") { response } else { challenge("Basic realm=\"x\"") }
}
