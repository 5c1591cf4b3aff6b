//! Tests that a tenant can neither obtain nor change another tenant's private image.

use std::fs;

use mezzo_agent_images::{Image, PullRequest};

use crate::support::http::{Delivery, Response};
use crate::support::image::{Compression, TestImage, digest};
use crate::support::registry::{Registry, only_for_alice};
use crate::support::tree::snapshot;
use crate::support::{Agent, assert_fails, docker_config, request};

/// A registry whose repository `private` only Alice may read.
struct TenantFixture {
    agent: Agent,
    registry: Registry,
    private: TestImage,
    reference: String,
}

impl TenantFixture {
    fn new() -> TenantFixture {
        let registry = Registry::start();
        let private = TestImage::of_files(&[("key", b"private"), ("more", b"")]);
        registry.filter(|request, response| match request.target.contains("/private/") {
            true => only_for_alice(request, response),
            false => response,
        });
        TenantFixture {
            agent: Agent::new(),
            reference: registry.push("private", &private),
            registry,
            private,
        }
    }

    async fn pull_as(&self, user: &str) -> Result<Image, String> {
        let credentials = Some(docker_config(&self.registry.host(), user, "secret"));
        self.agent.send(PullRequest { credentials, ..request(&self.reference) }).await
    }

    /// Returns a copy of the private image without its layer blobs. An attacker could publish such a copy to try to get
    /// the private layers from the agent's cache.
    fn claim(&self) -> TestImage {
        let mut claim = self.private.clone();
        claim.blobs.retain(|digest, _| (0..2).all(|n| *digest != self.private.layer_digest(n)));
        claim
    }

    /// Returns a forged image: it declares the diff IDs of the private image, but its layers have different content.
    fn forgery(&self) -> TestImage {
        TestImage::of_files(&[("key", b"forged"), ("more", b"")])
            .configure(|config| config["rootfs"] = self.private.config["rootfs"].clone())
    }
}

#[tokio::test]
async fn cache_serves_a_private_image_only_for_the_same_credentials() {
    let mut scene = TenantFixture::new();
    let (alice, mallory) = tokio::join!(scene.pull_as("alice"), scene.pull_as("mallory"));
    assert_fails(mallory, "denied access");
    let pinned = format!("{}@{}", scene.reference, alice.unwrap().digest());
    let requests = scene.registry.requests().len();
    scene.pull_as("alice").await.unwrap();
    assert_eq!(scene.registry.requests().len(), requests);

    for _ in ["before a restart", "after a restart"] {
        assert_fails(scene.pull_as("mallory").await, "denied access");
        assert_fails(scene.agent.pull(&scene.reference).await, "denied access");
        assert_fails(scene.agent.pull(&pinned).await, "denied access");
        scene.agent.restart();
    }
    scene.pull_as("alice").await.unwrap();
    assert_eq!(scene.registry.gets(&scene.private.layer_digest(0)), 1);
}

#[tokio::test]
async fn stores_no_credentials() {
    let scene = TenantFixture::new();
    scene.pull_as("alice").await.unwrap();
    let store = &scene.agent.config.directory;
    for content in snapshot(store).keys().flat_map(|path| fs::read(store.join(path))) {
        assert!(!String::from_utf8_lossy(&content).contains("alice"));
    }
}

#[tokio::test]
async fn claiming_the_digests_of_a_private_layer_does_not_reveal_it() {
    let scene = TenantFixture::new();
    let _private = scene.pull_as("alice").await.unwrap();
    let TenantFixture { agent, registry, .. } = &scene;

    let hostile = Registry::start();
    hostile.filter(|request, response| match request.method.as_str() {
        "HEAD" => Response::new(200, ""),
        _ => response,
    });
    assert_fails(agent.pull(&hostile.push("app", &scene.claim())).await, "has no app/blobs/");
    assert_fails(
        agent.pull(&registry.push("public", &scene.claim())).await,
        "has no public/blobs/",
    );
    assert_fails(agent.load("claim", &scene.claim()).await, "is missing");
    for source in [&hostile, registry] {
        let forgery = source.push("forgery", &scene.forgery());
        assert_fails(agent.pull(&forgery).await, "does not match its digest");
    }
    assert_fails(agent.load("forgery", &scene.forgery()).await, "does not match its digest");
}

#[tokio::test]
async fn preimage_of_a_chain_id_does_not_reveal_its_layer() {
    let scene = TenantFixture::new();
    let _private = scene.pull_as("alice").await.unwrap();
    let [bottom, top] = [0, 1].map(|layer| scene.private.layer_digest(layer));
    let hashed_bottom = digest(format!("sha256:{} {bottom}", "0".repeat(64)));
    for parent in [bottom, hashed_bottom] {
        let image = TestImage::new(&[format!("{parent} {top}").into()], Compression::None);
        assert_fails(scene.agent.load("preimage", &image).await, "the archive is damaged");
    }
}

#[tokio::test]
async fn another_registry_cannot_finish_a_private_download() {
    let (scene, hostile) = (TenantFixture::new(), Registry::start());
    let layer = scene.private.layer_digest(0);
    scene.registry.filter(move |request, response| match request.header("range") {
        _ if !request.gets(&layer) => response,
        None => response.deliver(Delivery::Cut(2000)),
        Some(_) => Response::new(503, ""),
    });
    assert_fails(scene.pull_as("alice").await, "HTTP status 503");
    assert!(!scene.agent.stored("blobs").is_empty());

    scene.agent.pull(&hostile.push("app", &scene.private)).await.unwrap();
    assert!(hostile.requests().iter().all(|request| request.header("range").is_none()));
}

#[tokio::test]
async fn forged_layer_does_not_poison_the_cache() {
    let (scene, hostile) = (TenantFixture::new(), Registry::start());
    let forgery = hostile.push("app", &scene.forgery());
    assert_fails(scene.agent.pull(&forgery).await, "does not match its digest");
    scene.agent.assert_empty();
    assert_eq!(scene.agent.read(&scene.pull_as("alice").await.unwrap(), "key"), b"private");
}

#[tokio::test]
async fn sources_that_deliver_the_same_content_share_its_layers() {
    let (scene, other) = (TenantFixture::new(), Registry::start());
    let private = scene.pull_as("alice").await.unwrap();
    let copy = scene.agent.pull(&other.push("copy", &scene.private)).await.unwrap();
    assert_eq!(copy.layers(), private.layers());
}
