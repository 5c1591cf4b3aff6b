//! Tests of resolving tags, and of references of the form `NAME:TAG@DIGEST`.

use mezzo_agent_images::PullRequest;

use crate::support::http::Response;
use crate::support::image::TestImage;
use crate::support::registry::{Registry, only_for_alice};
use crate::support::{Agent, assert_fails, docker_config, request};

fn version(content: &[u8]) -> TestImage {
    TestImage::index(&[&TestImage::of_files(&[("version", content)])])
}

#[tokio::test]
async fn resolves_tag_to_its_index_and_reads_the_manifest_only_without_a_digest_header() {
    let agent = Agent::new();
    let registry = Registry::start();
    let image = version(b"1");
    let tagged = request(&registry.push("app", &image));
    assert_eq!(agent.images.resolve(&tagged).await.unwrap(), Some(image.digest()));

    let digest = image.digest();
    registry.filter(move |_, response| response.header("docker-content-digest", &digest));
    assert_eq!(agent.images.resolve(&tagged).await.unwrap(), Some(image.digest()));
    assert_eq!(registry.count_gets("/v2/"), 1);

    for (status, is_refusal) in [(403, true), (404, true), (429, false), (503, false), (200, false)]
    {
        registry.filter(move |_, _| Response::new(status, ""));
        let error = agent.images.resolve(&tagged).await.unwrap_err();
        assert_eq!(error.is_refusal(), is_refusal, "{status}");
    }
}

#[tokio::test]
async fn mirror_resolves_tag_and_serves_digest() {
    let agent = Agent::new();
    let mirror = Registry::start();
    mirror.push("app", &version(b"1"));
    let hosts = format!("[host.'http://{}']\ncapabilities = ['pull', 'resolve']", mirror.host());
    agent.write("hosts/registry.invalid/hosts.toml", hosts);

    let name = "registry.invalid/app:latest";
    let digest = agent.images.resolve(&request(name)).await.unwrap().unwrap();
    let image = agent.pull(&format!("{name}@{digest}")).await.unwrap();
    assert_eq!(agent.read(&image, "version"), b"1");
}

#[tokio::test]
async fn digest_that_was_pulled_by_a_moved_tag_needs_no_registry() {
    let mut agent = Agent::new();
    let registry = Registry::start();
    let name = registry.push("app", &version(b"1"));
    let pinned = format!("{name}@{}", agent.pull(&name).await.unwrap().digest());
    registry.push("app", &version(b"2"));
    agent.send(PullRequest { always_pull: true, ..request(&name) }).await.unwrap();

    agent.restart();
    let requests = registry.requests().len();
    assert_eq!(agent.read(&agent.pull(&pinned).await.unwrap(), "version"), b"1");
    assert_eq!(registry.requests().len(), requests);
}

#[tokio::test]
async fn pull_of_a_digest_leaves_the_stored_tag_alone() {
    let agent = Agent::new();
    let registry = Registry::start();
    let name = registry.push("app", &version(b"1"));
    agent.pull(&name).await.unwrap();

    let newer = version(b"2");
    registry.push("app", &newer);
    agent.pull(&format!("{name}@{}", newer.digest())).await.unwrap();
    assert_eq!(agent.read(&agent.pull(&name).await.unwrap(), "version"), b"1");
}

#[tokio::test]
async fn missing_digest_does_not_fall_back_to_the_tag() {
    let agent = Agent::new();
    let registry = Registry::start();
    let name = registry.push("app", &version(b"2"));
    agent.pull(&name).await.unwrap();

    let pinned = format!("{name}@{}", version(b"1").digest());
    assert_fails(agent.pull(&pinned).await, "it may have deleted this version");
}

#[tokio::test]
async fn excluded_tag_protects_only_the_digest_that_the_registry_confirms() {
    let agent = Agent::new();
    let registry = Registry::start();
    let old = version(b"1");
    let current = version(b"2");
    registry.push("app", &old);
    let name = registry.push("app", &current);
    for image in [&current, &old] {
        agent.pull(&format!("{name}@{}", image.digest())).await.unwrap();
    }

    agent.images.prune(&[name.parse().unwrap()]).unwrap();
    let kept = agent.images.list().unwrap().into_iter().map(|image| (image.name, image.digest));
    assert_eq!(Vec::from_iter(kept), [(name, current.digest())]);
}

#[tokio::test]
async fn private_digest_survives_restart_and_registry_failure_only_for_its_owner_and_role() {
    let mut agent = Agent::new();
    let registry = Registry::start();
    registry.filter(only_for_alice);
    let name = registry.push("app", &version(b"1"));
    let request_of = |owner: &str, role: &str, reference: &str| PullRequest {
        credentials: Some(docker_config(&registry.host(), "alice", "secret")),
        owner: owner.into(),
        role: role.into(),
        ..request(reference)
    };
    let digest = agent.send(request_of("apps", "shop", &name)).await.unwrap().digest().to_owned();
    let pinned = format!("{name}@{digest}");

    agent.restart();
    for status in [503, 404] {
        registry.filter(move |_, _| Response::new(status, ""));
        agent.send(request_of("apps", "shop", &pinned)).await.unwrap();
        for (owner, role) in [("apps", "bank"), ("apps", "shop/test"), ("spark", "shop")] {
            assert_fails(agent.send(request_of(owner, role, &pinned)).await, &status.to_string());
        }
    }

    registry.filter(|_, _| Response::new(403, ""));
    assert_fails(agent.send(request_of("apps", "shop", &pinned)).await, "denied access");
}
