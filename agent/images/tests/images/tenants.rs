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
        registry.filter(|request, response| {
            if request.target.contains("/private/") {
                only_for_alice(request, response)
            } else {
                response
            }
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

    /// Returns a copy of the private image without its layer blobs. An attacker could publish such
    /// a copy to try to get the private layers from the agent's cache.
    fn without_layer_blobs(&self) -> TestImage {
        let mut copy = self.private.clone();
        copy.blobs.retain(|digest, _| (0..2).all(|n| *digest != self.private.layer_digest(n)));
        copy
    }

    /// Returns a forged image: it declares the diff IDs of the private image, but its layers have
    /// different content.
    fn forgery(&self) -> TestImage {
        TestImage::of_files(&[("key", b"forged"), ("more", b"")])
            .configure(|config| config["rootfs"] = self.private.config["rootfs"].clone())
    }
}

#[tokio::test]
async fn cache_serves_a_private_image_only_for_the_same_credentials() {
    let mut fixture = TenantFixture::new();
    let (alice, mallory) = tokio::join!(fixture.pull_as("alice"), fixture.pull_as("mallory"));
    assert_fails(mallory, "denied access");
    let pinned = format!("{}@{}", fixture.reference, alice.unwrap().digest());
    let requests = fixture.registry.requests().len();
    fixture.pull_as("alice").await.unwrap();
    assert_eq!(fixture.registry.requests().len(), requests);

    for _ in ["before a restart", "after a restart"] {
        assert_fails(fixture.pull_as("mallory").await, "denied access");
        assert_fails(fixture.agent.pull(&fixture.reference).await, "denied access");
        assert_fails(fixture.agent.pull(&pinned).await, "denied access");
        fixture.agent.restart();
    }
    fixture.pull_as("alice").await.unwrap();
    assert_eq!(fixture.registry.count_gets(&fixture.private.layer_digest(0)), 1);
}

#[tokio::test]
async fn another_role_cannot_use_a_cached_image_with_revoked_credentials() {
    let fixture = TenantFixture::new();
    let pull_in = |role: &str| {
        let credentials = Some(docker_config(&fixture.registry.host(), "alice", "secret"));
        fixture.agent.send(PullRequest {
            credentials,
            role: role.into(),
            ..request(&fixture.reference)
        })
    };
    pull_in("bank").await.unwrap();

    fixture.registry.filter(|_, _| Response::new(403, ""));
    assert_fails(pull_in("shop").await, "denied access");
    pull_in("bank").await.unwrap();
}

#[tokio::test]
async fn stores_no_credentials() {
    let fixture = TenantFixture::new();
    fixture.pull_as("alice").await.unwrap();
    let store = &fixture.agent.config.directory;
    for content in snapshot(store).keys().flat_map(|path| fs::read(store.join(path))) {
        assert!(!String::from_utf8_lossy(&content).contains("alice"));
    }
}

#[tokio::test]
async fn claiming_the_digests_of_a_private_layer_does_not_reveal_it() {
    let fixture = TenantFixture::new();
    let _private = fixture.pull_as("alice").await.unwrap();
    let TenantFixture { agent, registry, .. } = &fixture;

    let hostile = Registry::start();
    hostile.filter(|request, response| match request.method.as_str() {
        "HEAD" => Response::new(200, ""),
        _ => response,
    });

    assert_fails(
        agent.pull(&hostile.push("app", &fixture.without_layer_blobs())).await,
        "has no app/blobs/",
    );
    assert_fails(
        agent.pull(&registry.push("public", &fixture.without_layer_blobs())).await,
        "has no public/blobs/",
    );
    assert_fails(agent.load("claim", &fixture.without_layer_blobs()).await, "is missing");

    for source in [&hostile, registry] {
        let forgery = source.push("forgery", &fixture.forgery());
        assert_fails(agent.pull(&forgery).await, "does not match its digest");
    }
    assert_fails(agent.load("forgery", &fixture.forgery()).await, "does not match its digest");
}

#[tokio::test]
async fn preimage_of_a_chain_id_does_not_reveal_its_layer() {
    let fixture = TenantFixture::new();
    let _private = fixture.pull_as("alice").await.unwrap();
    let [bottom, top] = [0, 1].map(|layer| fixture.private.layer_digest(layer));
    let hashed_bottom = digest(format!("sha256:{} {bottom}", "0".repeat(64)));
    for parent in [bottom, hashed_bottom] {
        let image = TestImage::new(&[format!("{parent} {top}").into()], Compression::None);
        assert_fails(fixture.agent.load("preimage", &image).await, "the archive is damaged");
    }
}

#[tokio::test]
async fn another_registry_cannot_finish_a_private_download() {
    let fixture = TenantFixture::new();
    let hostile = Registry::start();
    let layer = fixture.private.layer_digest(0);
    fixture.registry.filter(move |request, response| match request.header("range") {
        _ if !request.is_get_of(&layer) => response,
        None => response.deliver(Delivery::Cut(2000)),
        Some(_) => Response::new(503, ""),
    });
    assert_fails(fixture.pull_as("alice").await, "HTTP status 503");
    assert!(!fixture.agent.list_store_dir("blobs").is_empty());

    fixture.agent.pull(&hostile.push("app", &fixture.private)).await.unwrap();
    assert!(hostile.requests().iter().all(|request| request.header("range").is_none()));
}

#[tokio::test]
async fn forged_layer_does_not_poison_the_cache() {
    let fixture = TenantFixture::new();
    let hostile = Registry::start();
    let forgery = hostile.push("app", &fixture.forgery());
    assert_fails(fixture.agent.pull(&forgery).await, "does not match its digest");
    fixture.agent.assert_empty();
    assert_eq!(fixture.agent.read(&fixture.pull_as("alice").await.unwrap(), "key"), b"private");
}

#[tokio::test]
async fn sources_that_deliver_the_same_content_share_its_layers() {
    let fixture = TenantFixture::new();
    let other = Registry::start();
    let private = fixture.pull_as("alice").await.unwrap();
    let copy = fixture.agent.pull(&other.push("copy", &fixture.private)).await.unwrap();
    assert_eq!(copy.layers(), private.layers());
}
