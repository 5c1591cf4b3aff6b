//! Leases, garbage collection and full disks.

use std::collections::BTreeSet;
use std::fs;

use mezzo_agent_images::{Image, ImageSummary, ImagesConfig, Recent, RemoveError};
use serde_json::json;

use crate::support::archive::{archive, file};
use crate::support::image::{Compression, TestImage};
use crate::support::mount::Mount;
use crate::support::registry::Registry;
use crate::support::{Agent, assert_fails, wait_until};

const MIB: usize = 1 << 20;

/// Returns an image that is tiny when compressed.
fn zero_filled_image(name: &str, mebibytes: usize) -> TestImage {
    TestImage::new(&[archive([file(name, vec![0; mebibytes * MIB])])], Compression::Zstd)
}

/// Returns an agent whose store has about 45 MiB for images.
fn on_small_disk(disk: &Mount) -> Agent {
    Agent::with_config(|config| config.directory = disk.path().join("store"))
}

fn repositories(agent: &Agent) -> Vec<String> {
    let repository = |name: &String| name.rsplit(['/', ':']).nth(1).unwrap().to_owned();
    agent.image_names().iter().map(repository).collect()
}

/// Bug 2 in `main.rs`: garbage collection must not remove the data of a running pull.
#[tokio::test]
async fn prune_keeps_the_layers_and_blobs_of_a_running_pull() {
    let agent = Agent::new();
    let registry = Registry::start();
    let files: [(&str, &[u8]); 4] = [("a", b"1"), ("b", b"2"), ("c", b"3"), ("d", b"4")];
    agent.pull(&registry.push("base", &TestImage::of_files(&files[..1]))).await.unwrap();
    let source = TestImage::of_files(&files);
    let reference = registry.push("app", &source);

    let gate = registry.hold_back(&source.layer_digest(2));
    let (image, ()) = tokio::join!(agent.pull(&reference), async {
        // Prune in the middle of the pull, when it holds each kind of data: layer 1 is shared with
        // the unused image `base`, and layer 2 is new. The fourth blob is downloaded but not
        // unpacked, because it must wait for the third, which the registry holds back.
        wait_until(|| agent.list_store_dir("layers") == ["1", "2"] && registry.connections() == 1)
            .await;
        assert_eq!(agent.images.prune(&[]).unwrap().images, 1);
        gate.call_once(|| ());
    });

    let image = image.unwrap();
    for (layer, (path, content)) in files.into_iter().enumerate() {
        assert_eq!(agent.read(&image, path), content);
        assert_eq!(registry.count_gets(&source.layer_digest(layer)), 1);
    }
}

/// Bug 6 in `main.rs`: a restart must neither forget images nor let garbage collection remove an
/// image in use.
#[tokio::test]
async fn leases_and_unused_images_survive_a_restart() {
    let mut agent = Agent::new();
    let mut images = Vec::new();
    for name in ["a", "b", "dead", "released", "unused"] {
        images.push(agent.load(name, &TestImage::of_files(&[(name, b"")])).await.unwrap());
    }
    let live = [images[1].clone(), images[0].clone()];
    agent.images.hold("live", &live).unwrap();
    agent.images.hold("dead", &images[2..3]).unwrap();
    agent.images.hold("released", &images[3..4]).unwrap();
    agent.images.release("released");
    agent.restart();

    assert_eq!(agent.images.prune(&[]).unwrap().images, 2, "leases apply before the recovery");
    let holders = BTreeSet::from(["live".to_owned(), "unknown".to_owned()]);
    let recovered = agent.images.recover(&holders).unwrap();
    let describe = |images: &[Image]| format!("{images:?}");
    assert_eq!((recovered.len(), describe(&recovered["live"])), (1, describe(&live)));
    drop(recovered);
    assert_eq!(agent.images.prune(&[]).unwrap().images, 1);
    assert_eq!(agent.list_store_dir("layers"), ["1", "2"]);

    agent.images.release("live");
    agent.images.prune(&[]).unwrap();
    agent.assert_empty();
}

#[tokio::test]
async fn remove_keeps_used_images_shared_layers_and_other_tags() {
    let agent = Agent::new();
    let base = agent.load("base", &TestImage::of_files(&[("a", b"1")])).await.unwrap();
    let app = agent.load("app", &TestImage::of_files(&[("a", b"1"), ("b", b"2")])).await.unwrap();
    let untagged = format!("oci:{}", agent.path("app").display());
    agent.pull(&untagged).await.unwrap();
    let reference = app.reference().clone();
    assert!(matches!(agent.images.remove(&reference), Err(RemoveError::InUse { .. })));
    drop(app);
    let summary = |image: ImageSummary| (image.size_bytes, image.in_use);
    let listed = Vec::from_iter(agent.images.list().unwrap().into_iter().map(summary));
    assert_eq!(listed, [(8192, false), (8192, false), (4096, true)]);

    agent.images.remove(&reference).unwrap();
    assert!(matches!(agent.images.remove(&reference), Err(RemoveError::NotFound { .. })));
    assert_eq!(agent.list_store_dir("layers"), ["1", "2"]);
    agent.images.remove(&untagged.parse().unwrap()).unwrap();
    assert_eq!(agent.list_store_dir("layers"), ["1"]);
    assert_eq!(agent.image_names(), [base.reference().to_string()]);
}

#[tokio::test]
async fn prune_keeps_excluded_images() {
    let registry = Registry::start();
    let agent = Agent::with_config(|config| {
        config.default_registry = registry.host();
        config.excluded_images = vec!["configured".to_owned()];
    });
    for name in ["configured", "named", "other"] {
        agent.pull(&registry.push(name, &TestImage::of_files(&[(name, b"1")]))).await.unwrap();
    }
    let pruned = agent.images.prune(&["named".parse().unwrap()]).unwrap();
    assert_eq!((pruned.images, pruned.bytes), (1, 4096));
    assert_eq!(repositories(&agent), ["configured", "named"]);
}

#[tokio::test]
async fn start_deletes_unrecorded_data_but_not_layer_zero() {
    let mut agent = Agent::new();
    agent.load("kept", &TestImage::of_files(&[("a", b"")])).await.unwrap();
    agent.load("lost", &TestImage::of_files(&[("b", b"")])).await.unwrap();
    for path in ["layers/0/own", "layers/7/a", "layers/8.partial/a", "files/9", "blobs/junk"] {
        agent.write(&format!("store/{path}"), "");
    }
    fs::remove_dir_all(agent.path("store/layers/2")).unwrap();

    agent.restart();
    assert_eq!(repositories(&agent), ["kept"]);
    assert_eq!(
        ["layers", "files", "blobs"].map(|name| agent.list_store_dir(name)).concat(),
        ["0", "1"]
    );
}

#[tokio::test]
async fn recently_used_images_outlast_the_headroom_and_go_in_the_order_of_their_use() {
    let mut agent = Agent::with_config(|config| config.disk_headroom = 1.0);
    let used = agent.load("a", &zero_filled_image("a", 1)).await.unwrap();
    agent.images.hold("container", &[used]).unwrap();
    for name in ["b", "c"] {
        agent.load(name, &zero_filled_image(name, 1)).await.unwrap();
    }

    // The container ends while the agent is down, which counts as the image's last use.
    for _ in 0..2 {
        agent.restart();
        agent.images.recover(&BTreeSet::new()).unwrap();
    }

    agent.images.collect();
    assert_eq!(repositories(&agent), ["a", "b", "c"]);

    agent.images.reclaim(1, Recent::Remove);
    assert_eq!(repositories(&agent), ["a", "c"]);
}

#[tokio::test]
async fn images_expire_although_the_disk_has_room() {
    let agent = Agent::with_config(|config| config.max_age = std::time::Duration::ZERO);
    let _used = agent.load("used", &zero_filled_image("a", 0)).await.unwrap();
    agent.load("unused", &zero_filled_image("b", 0)).await.unwrap();
    agent.images.collect();
    assert_eq!(repositories(&agent), ["used"]);
}

#[tokio::test]
async fn full_disk_is_not_reached_by_deployments() {
    let disk = Mount::ext4(64);
    let registry = Registry::start();
    let agent = Agent::with_config(|config| {
        config.directory = disk.path().join("store");
        config.disk_headroom = ImagesConfig::new("").disk_headroom;
    });

    agent.pull(&registry.push("paused", &zero_filled_image("job", 1))).await.unwrap();
    for version in 0..16 {
        let image = zero_filled_image(&format!("v{version}"), 3);
        let name = registry.push("app", &image);
        agent.pull(&format!("{name}@{}", image.digest())).await.unwrap();
    }

    rustix::fs::syncfs(fs::File::open(disk.path()).unwrap()).unwrap();
    let space = rustix::fs::statvfs(disk.path()).unwrap();
    assert!(space.f_bavail * 100 / space.f_blocks >= 19, "{:?}", agent.image_names());
    assert!(repositories(&agent).contains(&"paused".to_owned()));
}

/// Bug 8 in `main.rs`: a full disk must not leave partial layers.
#[tokio::test]
async fn full_disk_fails_the_pull_and_leaves_nothing_behind() {
    let disk = Mount::ext4(64);
    let registry = Registry::start();
    let agent = on_small_disk(&disk);
    let too_large = archive([file("large", vec![0; 70 * MIB])]);
    let too_many = archive((0..1100).map(|number| file(&number.to_string(), "")));
    for layer in [too_large, too_many] {
        let image = TestImage::new(&[archive([file("small", "1")]), layer], Compression::Zstd);
        assert_fails(agent.pull(&registry.push("app", &image)).await, "not enough disk space");
        agent.assert_empty();
    }
    agent.load("fitting", &zero_filled_image("a", 30)).await.unwrap();
}

/// Bug 8 in `main.rs`: a full disk must not leave partial layers.
#[tokio::test]
async fn full_disk_removes_unused_images_and_tries_again() {
    let disk = Mount::ext4(64);
    let agent = on_small_disk(&disk);
    let _used = agent.load("used", &zero_filled_image("a", 1)).await.unwrap();
    agent.load("old", &zero_filled_image("b", 28)).await.unwrap();
    agent.load("new", &zero_filled_image("c", 28)).await.unwrap();
    assert_eq!(repositories(&agent), ["new", "used"]);
}

#[tokio::test]
async fn image_larger_than_the_disk_is_refused_before_any_download_or_eviction() {
    let agent = Agent::new();
    let registry = Registry::start();
    agent.load("cached", &zero_filled_image("a", 0)).await.unwrap();
    let mut image = zero_filled_image("b", 0);
    image.manifest["layers"][0]["size"] = (1_u64 << 60).into();
    assert_fails(agent.pull(&registry.push("app", &image)).await, "needs 1099511627776 MiB");
    assert_eq!(registry.count_gets(&image.layer_digest(0)), 0);
    assert_eq!(repositories(&agent), ["cached"]);
}

/// Regression test: an image of a few hundred bytes could declare a huge size, and garbage
/// collection then evicted the images of all frameworks to make room for it.
#[tokio::test]
async fn sizes_that_an_image_only_claims_evict_nothing() {
    let disk = Mount::ext4(64);
    let registry = Registry::start();
    let agent = on_small_disk(&disk);
    agent.load("cached", &zero_filled_image("a", 16)).await.unwrap();

    let mut in_manifest = zero_filled_image("b", 0);
    in_manifest.manifest["layers"][0]["size"] = (40 * MIB).into();
    let mut in_header = archive([file("c", vec![0; 40 * MIB])]);
    in_header.truncate(4096);
    let large_attribute = archive([file("d", "").xattr("user.a", vec![1; 8000])]);
    let layers =
        [in_header, large_attribute].map(|layer| TestImage::new(&[layer], Compression::Zstd));
    for image in layers.iter().chain([&in_manifest]) {
        agent.pull(&registry.push("hostile", image)).await.unwrap_err();
        assert_eq!(repositories(&agent), ["cached"]);
    }
}

/// Regression test: an image with a huge configuration and huge user files, pulled under a thousand
/// names, took 800 MB of the agent's memory.
#[tokio::test]
async fn inflated_images_take_limited_memory_and_displace_only_each_other() {
    let agent = Agent::new();
    agent.load("typical", &zero_filled_image("a", 0)).await.unwrap();
    let padding = "x".repeat(250_000);
    let inflated = TestImage::of_files(&[
        ("etc/passwd", padding.as_bytes()),
        ("etc/group", padding.as_bytes()),
    ])
    .configure(|config| config["config"] = json!({"Env": [padding]}));
    let load = async |number| agent.load(&format!("inflated-{number}"), &inflated).await;

    let mut used = Vec::new();
    for number in 0..33 {
        used.push(load(number).await.unwrap());
    }
    assert_fails(load(33).await, "use fewer different images");
    load(0).await.expect("an image in use should cost nothing more");
    drop(used);

    for number in 33..100 {
        load(number).await.unwrap();
    }
    let names = repositories(&agent);
    assert!(names.len() < 95 && names.contains(&"typical".to_owned()), "{names:?}");
}

#[tokio::test]
async fn memory_limit_keeps_excluded_images() {
    let registry = Registry::start();
    let agent = Agent::with_config(|config| {
        config.default_registry = registry.host();
        config.excluded_images = vec!["excluded".to_owned()];
    });
    let inflated = |bytes| {
        let padding = "x".repeat(bytes);
        TestImage::of_files(&[
            ("etc/passwd", padding.as_bytes()),
            ("etc/group", padding.as_bytes()),
        ])
        .configure(|config| config["config"] = json!({"Env": [padding]}))
    };

    // Make the image that is excluded from garbage collection the largest. If the exclusion were
    // ignored, this image would be removed first.
    agent.pull(&registry.push("excluded", &inflated(260_000))).await.unwrap();
    let smaller = inflated(250_000);
    for number in 0..95 {
        agent.load(&format!("inflated-{number}"), &smaller).await.unwrap();
    }

    let names = repositories(&agent);
    assert!(names.len() < 95 && names.contains(&"excluded".to_owned()), "{names:?}");
}
