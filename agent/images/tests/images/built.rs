//! Tests keeping, copying and pulling the images that the cluster has built.

use std::fs;

use mezzo_agent_images::{KeptImages, PullRequest};

use crate::support::built::{holder, keep, keep_within, kept, name, request_as};
use crate::support::http::Response;
use crate::support::image::TestImage;
use crate::support::registry::{Registry, challenge};
use crate::support::{Agent, assert_fails, describe};

/// Returns an image with the same base layer for every version.
fn version(text: &str) -> TestImage {
    TestImage::of_files(&[("base", b"base"), ("app", text.as_bytes())])
}

fn without_layer(mut image: TestImage, position: usize) -> TestImage {
    image.blobs.remove(&image.layer_digest(position));
    image
}

fn blob_count(agent: &Agent) -> usize {
    agent.list_store_dir("kept/blobs").len()
}

/// Changes one bit of a kept blob.
fn damage(agent: &Agent, digest: &str) {
    let hex = digest.replace("sha256:", "");
    let files = agent.list_store_dir("kept/blobs");
    let file = files.iter().find(|file| file.ends_with(&hex)).unwrap();
    let path = agent.config.directory.join("kept/blobs").join(file);
    let mut content = fs::read(&path).unwrap();
    content[0] ^= 1;
    fs::write(path, content).unwrap();
}

#[tokio::test]
async fn kept_images_share_blobs_and_stay_until_they_are_removed() {
    let mut agent = Agent::new();
    let first = keep(&agent, "shop", &version("1")).await.unwrap();
    let second = keep(&agent, "shop", &without_layer(version("2"), 0)).await.unwrap();
    assert_eq!(first.name().to_string(), name("shop", &version("1")));
    assert_eq!((first.architecture(), first.blobs().count()), ("x86_64", 4));
    assert_eq!(keep(&agent, "shop", &version("1")).await.unwrap(), first);
    assert_eq!(blob_count(&agent), 7);
    assert!(KeptImages::recorded(&agent.config.directory).contains(second.name()));

    fs::write(agent.config.directory.join("kept/blobs/left-by-a-crash"), "").unwrap();
    agent.restart();
    agent.images.prune(&[]).unwrap();
    kept(&agent).remove(first.name()).unwrap();
    assert_eq!(kept(&agent).list().unwrap(), std::slice::from_ref(&second));
    assert_eq!(blob_count(&agent), 4);

    let request = request_as("shop", &second.name().to_string(), &[]);
    let image = agent.send(request.clone()).await.unwrap();
    assert_eq!([agent.read(&image, "base"), agent.read(&image, "app")], [&b"base"[..], b"2"]);

    // An instance can start again although the cluster has lost all copies.
    kept(&agent).remove(second.name()).unwrap();
    kept(&agent).remove(second.name()).unwrap();
    assert_eq!(blob_count(&agent), 0);
    agent.send(PullRequest { always_pull: true, ..request }).await.unwrap();
}

#[tokio::test]
async fn knowing_a_digest_gives_no_content_of_another_role() {
    let agent = Agent::new();
    let secret = version("secret");
    let secret_name = name("bank", &secret);
    keep(&agent, "bank", &secret).await.unwrap();
    let _cached = agent.send(request_as("bank", &secret_name, &[])).await.unwrap();

    for role in ["shop", "bank/test", "*", ""] {
        let request = request_as(role, &secret_name, &[]);
        assert_fails(agent.send(request.clone()).await, "belongs to the role 'bank'");
        assert!(agent.images.inspect(request).await.unwrap_err().is_refusal());
    }

    // The thief names the image in its own role, and even has the manifest and the configuration.
    let own_name = name("shop", &secret);
    assert_fails(agent.send(request_as("shop", &own_name, &[])).await, "has no copy");

    let stolen = without_layer(secret, 1);
    assert_fails(keep(&agent, "shop", &stolen).await, "could not read sha256:");
    let accomplice = holder("shop", &stolen);
    let request = request_as("shop", &own_name, &[accomplice.host()]);
    assert_fails(agent.send(request).await, "do not have it");
}

#[tokio::test]
async fn vanished_files_of_a_build_are_blamed_on_a_full_disk() {
    let agent = Agent::with_config(|config| config.disk_reserve_bytes = 1 << 60);
    let mut image = version("1");
    image.blobs.clear();

    assert_fails(keep(&agent, "shop", &image).await, "the disk is full");
}

#[tokio::test]
async fn refused_layout_leaves_nothing() {
    let agent = Agent::new();
    let image = version("1");

    let mut forged = image.clone();
    forged.blobs.get_mut(&image.layer_digest(1)).unwrap()[0] ^= 1;
    assert_fails(keep(&agent, "shop", &forged).await, "does not match its digest");

    let mut huge = image.clone();
    huge.manifest["padding"] = " ".repeat(4 << 20).into();
    assert_fails(keep(&agent, "shop", &huge).await, "larger than 4 MiB");

    assert_fails(keep(&agent, "shop", &TestImage::index(&[&image])).await, "has one platform");
    assert_fails(keep_within(&agent, "shop", &image, 1000).await, "make the image smaller");
    assert_eq!((blob_count(&agent), kept(&agent).list().unwrap().len()), (0, 0));
}

#[tokio::test]
async fn copy_takes_only_missing_blobs_from_a_holder_that_works() {
    let agent = Agent::new();
    keep(&agent, "shop", &version("1")).await.unwrap();
    let image = version("2").configure(|config| config["architecture"] = "arm64".into());
    let working = holder("shop", &image);
    let empty = Registry::start();
    let dead = "127.0.0.1:1".to_owned();
    let copy = async |holders: &[String]| {
        let copied = kept(&agent).copy(name("shop", &image).parse().unwrap(), holders).await;
        copied.map_err(|error| describe(&error))
    };

    let unreachable = "could not reach the agent at 127.0.0.1:1";
    assert_fails(copy(&[dead.clone(), empty.host()]).await, unreachable);

    let copied = copy(&[dead, empty.host(), working.host()]).await.unwrap();
    assert_eq!(copied.architecture(), "aarch64");
    assert_eq!([0, 1].map(|layer| working.count_gets(&image.layer_digest(layer))), [0, 1]);
    assert_eq!((blob_count(&agent), agent.list_store_dir("blobs").len()), (7, 0));
    assert_eq!(copy(&[]).await.unwrap(), copied);
}

#[tokio::test]
async fn pull_downloads_only_the_changed_layer() {
    let agent = Agent::new();
    let mut pulled = Vec::new();

    for (text, base_requests) in [("1", 1), ("2", 0)] {
        let image = version(text);
        let holder = holder("shop", &image);
        let request = request_as("shop", &name("shop", &image), &[holder.host()]);
        pulled.push(agent.send(request).await.unwrap());

        let mut requests = holder.requests();
        requests.retain(|request| request.target.contains(&image.layer_digest(0)));
        assert_eq!(requests.len(), base_requests);
    }
    assert_eq!(pulled[0].layers()[0], pulled[1].layers()[0]);
}

#[tokio::test]
async fn hostile_holder_cannot_direct_the_agent_elsewhere() {
    let agent = Agent::new();
    let image = version("1");
    let victim = holder("bank", &image);
    let hostile = Registry::start();
    let pull = async |holder: String| {
        agent.send(request_as("shop", &name("shop", &image), &[holder])).await
    };

    let target = format!("http://{}/v2/", victim.host());
    let login = format!("Bearer realm=\"{target}\"");
    hostile.filter(move |_, _| Response::new(307, "").header("location", &target));
    assert_fails(pull(hostile.host()).await, "could not deliver");
    hostile.filter(move |_, _| challenge(&login));
    assert_fails(pull(hostile.host()).await, "only with certificates");

    for suffix in ["/v2/other?", "#", "@localhost"] {
        assert_fails(pull(victim.host() + suffix).await, "must be HOST:PORT");
    }
    assert_eq!(victim.requests().len(), 0);
}

#[tokio::test]
async fn damaged_copy_is_replaced_by_a_holder_and_no_longer_listed() {
    let agent = Agent::new();
    let image = version("1");
    keep(&agent, "shop", &image).await.unwrap();
    damage(&agent, &image.layer_digest(1));

    let holder = holder("shop", &image);
    let request = request_as("shop", &name("shop", &image), &[holder.host()]);
    assert_eq!(agent.read(&agent.send(request).await.unwrap(), "app"), b"1");
    assert_eq!(holder.requests().len(), 1);
    assert_eq!((kept(&agent).list().unwrap().len(), blob_count(&agent)), (0, 0));
}

#[tokio::test]
async fn copy_replaces_a_damaged_layer_that_an_earlier_image_has_brought() {
    let agent = Agent::new();
    keep(&agent, "shop", &version("1")).await.unwrap();
    let image = version("2");
    damage(&agent, &image.layer_digest(0));

    let holder = holder("shop", &image);
    kept(&agent).copy(name("shop", &image).parse().unwrap(), &[holder.host()]).await.unwrap();

    // A drain relies on the copy, so the launch names no other holder.
    let request = request_as("shop", &name("shop", &image), &[]);
    assert_eq!(agent.read(&agent.send(request).await.unwrap(), "base"), b"base");
    assert_eq!(kept(&agent).list().unwrap().len(), 2);
}

#[tokio::test]
async fn build_replaces_a_damaged_layer_that_an_earlier_image_has_brought() {
    let agent = Agent::new();
    keep(&agent, "shop", &version("1")).await.unwrap();
    let image = version("2");
    damage(&agent, &image.layer_digest(0));

    keep(&agent, "shop", &image).await.unwrap();

    let request = request_as("shop", &name("shop", &image), &[]);
    assert_eq!(agent.read(&agent.send(request).await.unwrap(), "base"), b"base");
}
