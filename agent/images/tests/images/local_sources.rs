//! Tests of pulls from OCI layouts and archives on the agent's file system, and of parsing
//! manifests and image configurations.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::process::Command;

use mezzo_agent_images::{HealthConfig, ImageConfig};
use mezzo_store::{Batch, Layout, Store};
use serde_json::{Value, json};

use crate::support::image::TestImage;
use crate::support::{Agent, always_pull_request, assert_fails, run};

fn sample() -> TestImage {
    TestImage::of_files(&[("a", b"same"), ("b", b"other"), ("a", b"same")])
}

fn convert(agent: &Agent, image: &TestImage, destination: &str) {
    let layout = image.write_layout(&agent.path("layout"));
    run(Command::new("skopeo").args(["copy", "--insecure-policy", &layout, destination]));
}

#[tokio::test]
async fn creates_nothing_before_the_first_pull() {
    let agent = Agent::new();
    agent.images.collect();
    agent.images.hold("container", &[]).unwrap();
    assert!(agent.images.recover(&["container".to_owned()].into()).unwrap().is_empty());
    assert_eq!((agent.image_names().len(), agent.images.prune(&[]).unwrap().images), (0, 0));
    assert!(!agent.config.directory.exists());

    agent.load("image", &sample()).await.unwrap();
    assert_eq!(fs::metadata(&agent.config.directory).unwrap().mode(), 0o40700);
}

#[tokio::test]
async fn reads_the_configuration_of_a_layout() {
    let agent = Agent::new();
    let source = sample().configure(|config| {
        config["config"] = json!({
            "User": "app", "Env": ["A=1"], "Entrypoint": null, "Cmd": ["sh"], "WorkingDir": "/w",
            "StopSignal": "SIGINT", "ExposedPorts": {"9000": {}, "443/tcp": {}, "53/udp": {}},
            "Healthcheck": {"Test": ["CMD", "ready"], "Retries": 2},
        });
    });

    let image = agent.load("image", &source).await.unwrap();
    let expected = ImageConfig {
        user: "app".into(),
        env: vec!["A=1".into()],
        entrypoint: vec![],
        cmd: vec!["sh".into()],
        volumes: vec![],
        tcp_ports: vec![443, 9000],
        health_check: Some(HealthConfig {
            test: Some(vec!["CMD".into(), "ready".into()]),
            retries: Some(2),
            ..HealthConfig::default()
        }),
        stop_signal: "SIGINT".into(),
        working_dir: "/w".into(),
    };
    assert_eq!((image.config(), image.layers()), (&expected, &[1, 2, 3][..]));

    let layout = format!("oci:{}", agent.path("image").display());
    for reference in [layout.clone(), format!("{layout}:ignored@{}", source.digest())] {
        assert_eq!(
            agent.send(always_pull_request(&reference)).await.unwrap().digest(),
            source.digest()
        );
    }

    assert_fails(
        agent.pull(&format!("{layout}:v2")).await,
        "no image \"v2\"; choose one of [test]",
    );
}

#[tokio::test]
async fn reads_archives_of_skopeo() {
    for (transport, tag) in [("oci-archive", "v1"), ("docker-archive", "team/app:v1")] {
        let agent = Agent::new();
        let archive = format!("{transport}:{}", agent.path("image.tar").display());
        convert(&agent, &sample(), &format!("{archive}:{tag}"));

        let image = agent.pull(&format!("{archive}:{tag}")).await.unwrap();
        assert_eq!((image.layers().len(), agent.read(&image, "b")), (3, b"other".to_vec()));
        for reference in [archive.clone(), format!("{archive}@{}", image.digest())] {
            assert_eq!(
                agent.send(always_pull_request(&reference)).await.unwrap().layers(),
                image.layers()
            );
        }

        assert_fails(agent.pull(&format!("{archive}:other:v2")).await, "contains no image");
    }
}

#[tokio::test]
async fn default_registry_may_be_a_directory_of_archives() {
    let agent = Agent::with_config(|config| {
        config.default_registry = config.local_dirs.remove(0).display().to_string();
    });
    let save = |file, name| format!("docker-archive:{}:{name}", agent.path(file).display());
    convert(&agent, &sample(), &save("app.tar", "app:v1"));
    convert(&agent, &TestImage::of_files(&[("b", b"newer")]), &save("saved.tar", "renamed:v9"));
    fs::rename(agent.path("saved.tar"), agent.path("app:v2.tar")).unwrap();

    assert_eq!(agent.read(&agent.pull("app:v1").await.unwrap(), "b"), b"other");
    assert_eq!(agent.read(&agent.pull("app:v2").await.unwrap(), "b"), b"newer");
    assert_fails(agent.pull("app:v3").await, "contains no image \"app:v3\"");
    assert_fails(agent.pull("missing").await, "missing:latest.tar on the agent");
}

/// Bug 9 in `main.rs`: an image must not read other files of the host.
#[tokio::test]
async fn reads_nothing_outside_the_allowed_directories() {
    let agent = Agent::new();
    let other = Agent::new();
    let private = sample().write_layout(&other.path("private"));
    symlink(other.path("private"), agent.path("link")).unwrap();
    let linked = format!("oci:{}", agent.path("link").display());
    for reference in [&private, &linked, "oci-archive:/does/not/exist"] {
        assert_fails(agent.pull(reference).await, "--image-local-dirs");
    }

    let layout = sample().write_layout(&agent.path("layout"));
    fs::remove_dir_all(agent.path("layout/blobs")).unwrap();
    symlink(other.path("private/blobs"), agent.path("layout/blobs")).unwrap();
    assert_fails(agent.pull(&layout).await, "is a link to a file outside");

    fs::remove_file(agent.path("layout/index.json")).unwrap();
    run(Command::new("mkfifo").arg(agent.path("layout/index.json")));
    assert_fails(agent.pull(&layout).await, "index.json is not a regular file");
}

#[tokio::test]
async fn refuses_unusable_images_with_a_reason() {
    let changed = |pointer: &str, value: serde_json::Value| {
        let mut image = sample();
        *image.manifest.pointer_mut(pointer).unwrap() = value;
        image
    };
    let configured = |field: &str, value| sample().configure(|config| config[field] = value);
    let encrypted = "application/vnd.oci.image.layer.v1.tar+gzip+encrypted";
    let s390x = configured("architecture", json!("s390x"));
    let v4 = configured("variant", json!("v4"));
    let mut damaged = sample();
    damaged.blobs.get_mut(&sample().layer_digest(1)).unwrap()[1536] ^= 1;

    for (image, expected) in [
        (changed("/layers/1/mediaType", json!(encrypted)), encrypted),
        (changed("/layers/1/size", json!(1)), "has the wrong size"),
        (changed("/schemaVersion", json!(1)), "schema 1"),
        (changed("/layers", json!([])), "different numbers of layers"),
        (damaged, "layer 2 of the image: the layer's content does not match its digest"),
        (configured("config", json!({"Env": ["A=\0"]})), "NUL byte"),
        (TestImage::index(&[&s390x, &v4]), "linux/amd64, only for [linux/s390x, linux/amd64/v4]"),
        (s390x, "only for [linux/s390x]"),
        (TestImage::of_files(&[("a", &b""[..]); 500]), "at most 499"),
    ] {
        let agent = Agent::new();
        assert_fails(agent.load("image", &image).await, expected);
        agent.assert_empty();
    }
}

/// Restarts the agent with the record of its only image in the format that had no stop signal.
fn restart_with_old_record(agent: &mut Agent) {
    agent.restart();
    let layout = Layout::new("image-store", 1, ["layers", "images", "uses", "leases", "files"]);
    let path = agent.config.directory.join("records");
    let store = Store::open(&path, &layout).unwrap();
    let (key, value) = store.scan("images", []).next().unwrap().unwrap();
    let mut record: Value = serde_json::from_slice(&value).unwrap();
    record.as_object_mut().unwrap().remove("config_version").unwrap();
    record["config"].as_object_mut().unwrap().remove("stop_signal").unwrap();
    store
        .write_and_sync(Batch::new().put("images", key, serde_json::to_vec(&record).unwrap()))
        .unwrap();
}

#[tokio::test]
async fn completes_the_configuration_that_an_earlier_version_stored() {
    let mut agent = Agent::new();
    let source = sample().configure(|config| config["config"] = json!({"StopSignal": "INT"}));
    let reference = source.write_layout(&agent.path("image"));
    agent.pull(&reference).await.unwrap();
    restart_with_old_record(&mut agent);
    assert_eq!(agent.pull(&reference).await.unwrap().config().stop_signal, "INT");
    fs::remove_dir_all(agent.path("image")).unwrap();
    agent.restart();
    assert_eq!(agent.pull(&reference).await.unwrap().config().stop_signal, "INT");

    restart_with_old_record(&mut agent);
    let offline = agent.pull(&reference).await.unwrap();
    assert_eq!(offline.config().stop_signal, "");
    source.write_layout(&agent.path("image"));
    let image = agent.send(always_pull_request(&reference)).await.unwrap();
    assert_eq!((image.config().stop_signal.as_str(), image.layers()), ("INT", offline.layers()));
    drop(image);
    assert_eq!(agent.images.prune(&[]).unwrap().images, 0, "the earlier lease still counts");
}
