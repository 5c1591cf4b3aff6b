//! Pulls, the image store and the fetcher cache.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{Image, Master, Secret};
use mezzo_tests_harness::{Options, Registry};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{Fixture, assert_failed};
use crate::framework::{Probe, task};
use crate::security::secrets_key::new_key;

fn list_json(fixture: &Fixture, command: &str) -> Vec<Value> {
    serde_json::from_str(&fixture.mezzo(&["--output=json", command]))
        .expect("the JSON should parse")
}

#[test]
fn tasks_of_one_image_share_one_pull() {
    let mut fixture = Fixture::start(&[]);
    let before = fixture.registry.downloads();
    fixture.shell(&["--instances=50"], "true");
    let downloads = |fixture: &Fixture| {
        let (manifests, blobs) = fixture.registry.downloads();
        (manifests - before.0, blobs - before.1)
    };
    // All 50 tasks together download one manifest and two blobs: the image configuration and the
    // only layer.
    assert_eq!(downloads(&fixture), (1, 2));

    fixture.registry.push_busybox("busybox", "touch new", &[]).expect("the image should be pushed");
    fixture.shell(&[], "test ! -e /new");
    fixture.shell(&["--always-pull"], "test -e /new");
    fixture.wait_until_released();
}

#[test]
fn image_in_use_survives_restart_and_prune() {
    let mut fixture = Fixture::start(&[]);
    let unused = fixture
        .registry
        .push_busybox("unused", "touch other", &[])
        .expect("the image should be pushed");
    fixture.mezzo(&["images", "pull", &unused]);

    let script =
        "cd $MESOS_SANDBOX; until [ -e go ]; do sleep 0.05; done; cat /etc/group >seen; sleep 1000";
    fixture.shell(&["--detach", "--name=web"], script);
    let digest = list_json(&fixture, "ps")[0]["image_digest"]
        .as_str()
        .expect("the digest should be a string")
        .to_owned();
    assert!(fixture.mezzo(&["ps", "--wide"]).contains(&format!(
        "{}@{}",
        fixture.busybox,
        &digest[..19]
    )));

    fixture.cluster.kill_agent().expect("the agent should be killed");
    let stale = fixture.cluster.agent_work_dir().join("rootfs/from-before-a-reboot/upper");
    std::fs::create_dir_all(&stale).expect("the directory should be created");
    fixture.cluster.start_agent().expect("the agent should start");
    assert_eq!(list_json(&fixture, "images").len(), 2);
    assert_failed(
        &fixture.cluster.mezzo(&["images", "rm", &fixture.busybox]).expect("mezzo should run"),
        "in use",
    );

    let call = br#"{"type": "PRUNE_IMAGES", "prune_images": {}}"#;
    let response = crate::api::http::request_to(
        fixture.cluster.agent_address(),
        "POST",
        "/api/v1",
        &[crate::api::http::JSON],
        call,
    );
    assert_eq!(response.code, 200);
    let remaining = list_json(&fixture, "images");
    assert_eq!(
        (remaining.len(), &remaining[0]["digest"], &remaining[0]["in_use"]),
        (1, &digest.as_str().into(), &true.into())
    );

    let sandbox = fixture.cluster.sandboxes().pop().expect("a sandbox should exist");
    std::fs::write(sandbox.join("go"), "").expect("the write should succeed");
    let has_read = |_: &_| {
        std::fs::read_to_string(sandbox.join("seen")).ok().filter(|text| text.contains("staff"))
    };
    fixture.cluster.wait("the task to read its image", has_read).expect("the wait should succeed");

    fixture.mezzo(&["kill", "web"]);
    fixture.wait_until_released();
    fixture.mezzo(&["images", "rm", &fixture.busybox]);
    assert_eq!(list_json(&fixture, "images"), [] as [Value; 0]);
    assert_failed(
        &fixture.cluster.mezzo(&["images", "rm", &fixture.busybox]).expect("mezzo should run"),
        "no agent has",
    );
}

#[tokio::test]
async fn waiting_for_a_registry_is_visible_and_can_be_cancelled() {
    let fixture = Fixture::start(&[]);
    let mut probe = Probe::connect(&fixture.cluster).await;

    fixture.registry.signal(Signal::SIGSTOP).expect("the signal should be sent");
    for id in ["killed", "patient"] {
        probe.launch(task(id).image(Image::named(&fixture.busybox)).argv(["true"]));
        let status = probe.until_state(id, TaskState::TaskStarting).await;
        assert!(
            status.message().starts_with(&format!("Pulling image {}", fixture.busybox)),
            "{status:?}"
        );
    }

    let other = probe.run(task("other").user("nobody").argv(["true"])).await;
    assert_eq!(other.state(), TaskState::TaskFinished);

    probe
        .calls
        .kill(v1::TaskId { value: "killed".into() }, None, None)
        .await
        .expect("KILL should succeed");
    assert_eq!(probe.until_ended("killed").await.state(), TaskState::TaskKilled);

    fixture.registry.signal(Signal::SIGCONT).expect("the signal should be sent");
    let status = probe.until_ended("patient").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
    let image = status
        .container_status
        .and_then(|status| status.image)
        .expect("the status should name the image");
    assert!(image.name() == fixture.busybox && image.digest().starts_with("sha256:"), "{image:?}");
}

#[tokio::test]
async fn private_image_needs_credentials_even_if_the_agent_has_it() {
    let (_key_file, key) = new_key().expect("the key should be written");
    let fixture =
        Fixture::start_with(Options { master_flags: vec![key], ..Options::default() }, &[]);
    let registry = Registry::start_private().expect("the registry should start");
    let private =
        registry.push_busybox("private", "touch private", &[]).expect("the image should be pushed");

    let (host, _) = private.split_once('/').expect("the image should have a host");
    let master =
        Master::connect(fixture.cluster.address()).await.expect("the master should answer");
    let stored =
        master.set_secret("shop", &format!("registries/{host}"), registry.docker_config()).await;
    stored.expect("the login should be stored");
    fixture.mezzo(&["run", "--role=shop", "--image", &private, "--", "true"]);

    let mut probe = Probe::connect(&fixture.cluster).await;
    let credentials = Secret::value(registry.docker_config());
    let owner = task("owner").image(Image::named(&private).credentials(credentials)).argv(["true"]);
    assert_eq!(probe.run(owner).await.state(), TaskState::TaskFinished);

    let unauthorized =
        probe.run(task("stranger").image(Image::named(&private)).argv(["true"])).await;
    assert!(
        unauthorized.state() == TaskState::TaskFailed
            && unauthorized.message().contains("credentials"),
        "{unauthorized:?}"
    );

    let state =
        fixture.cluster.get(fixture.cluster.address(), "/state").expect("GET should succeed");
    assert!(state.contains(&private) && !state.contains("eyJhdXRocyI6"), "{state}");
}

#[test]
fn local_images_must_be_in_an_allowed_directory() {
    let mut fixture = Fixture::start(&[]);
    let run = [
        "run",
        "--image",
        &format!("oci:{}", fixture.registry.local_reference("busybox")),
        "--",
        "echo",
        "local",
    ];
    assert_failed(&fixture.cluster.mezzo(&run).expect("mezzo should run"), "--image-local-dirs");

    fixture.cluster.kill_agent().expect("the agent should be killed");
    fixture
        .cluster
        .set_agent_flags(&[&format!("--image-local-dirs={}", fixture.registry.layout().display())]);
    fixture.cluster.start_agent().expect("the agent should start");
    assert_eq!(fixture.mezzo(&run), "local");
}

#[tokio::test]
async fn cached_uri_is_downloaded_once_until_it_is_pruned() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let value = format!(
        "http://{}/file",
        listener.local_addr().expect("the socket should have an address")
    );
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            counter.fetch_add(1, Ordering::SeqCst);
            let _ = stream.write_all(
                b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\nConnection: close\r\n\r\ncontent",
            );
        }
    });

    let fixture = Fixture::start(&[]);
    let mut probe = Probe::connect(&fixture.cluster).await;
    let mut fetch = async |id, cache| {
        let uri = v1::command_info::Uri {
            value: value.clone(),
            cache: Some(cache),
            ..Default::default()
        };
        let status = probe
            .run(task(id).user("nobody").fetch(uri).shell("grep -x content file && echo >file"))
            .await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
        requests.load(Ordering::SeqCst)
    };

    assert_eq!(
        [fetch("a", true).await, fetch("b", true).await, fetch("c", false).await],
        [1, 1, 2]
    );

    fixture.mezzo(&["images", "prune"]);
    assert_eq!(fetch("d", true).await, 3);
}
