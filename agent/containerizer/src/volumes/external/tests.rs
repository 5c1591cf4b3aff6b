//! Attachments against a plugin whose answers each test gives by hand.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use futures::FutureExt;
use nix::mount::{MsFlags, mount, umount};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;

use super::*;

struct Fixture {
    directory: TempDir,
    listener: UnixListener,
    volumes: Arc<ExternalVolumes>,
}

/// A request that waits for its response.
struct Call {
    stream: UnixStream,
    request: String,
}

impl Call {
    async fn answer(mut self, body: Value) {
        let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
        self.stream.write_all(response.as_bytes()).await.unwrap();
    }
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let mounts = directory.path().join("mounts");
        let file = json!({"fake": {"socket": socket, "mountDirectory": mounts, "grants": [{"roles": "any"}]}});
        let volumes =
            ExternalVolumes::open(directory.path(), file.to_string().parse().unwrap()).unwrap();
        Fixture { listener: UnixListener::bind(socket).unwrap(), directory, volumes }
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.directory.path().join(relative)
    }

    async fn expect(&self, name: &str) -> Call {
        let (mut stream, _) = self.listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"}") {
            assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
        }
        let request = String::from_utf8(request).unwrap();
        assert!(request.contains(&format!(".{name} HTTP")), "expected {name}: {request}");
        Call { stream, request }
    }

    fn attach(&self, container: &'static str) -> JoinHandle<Result<PathBuf, AttachError>> {
        let volumes = Arc::clone(&self.volumes);
        let request = ExternalVolumeRequest {
            driver: "fake".into(),
            name: "a".into(),
            options: BTreeMap::new(),
        };
        tokio::spawn(async move { volumes.attach(&container.into(), 0, "shop", &request).await })
    }

    /// Answers the calls before `Mount` as if another launch created the volume at the same time.
    async fn expect_mount(&self) -> Call {
        self.expect("Activate").await.answer(json!({"Implements": ["VolumeDriver"]})).await;
        self.expect("Get").await.answer(json!({"Err": "missing"})).await;
        self.expect("Create").await.answer(json!({"Err": "exists"})).await;
        self.expect("Get").await.answer(json!({"Volume": {}, "Err": ""})).await;
        self.expect("Mount").await
    }

    async fn mount(&self, container: &'static str, path: &str) -> Result<PathBuf, AttachError> {
        let launch = self.attach(container);
        self.expect_mount().await.answer(json!({"Mountpoint": self.path(path)})).await;
        launch.await.unwrap()
    }

    fn is_released(&self, container: &str) -> bool {
        self.volumes.release(&container.into()).now_or_never().is_some()
    }
}

#[tokio::test]
async fn last_user_waits_until_the_mount_is_gone() {
    let fixture = Fixture::new();
    let point = fixture.path("mounts/a");
    fs::create_dir(&point).unwrap();
    mount(Some("test"), &point, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    fixture.mount("first", "mounts/a/data").await.unwrap();
    fixture.mount("last", "mounts/a/data").await.unwrap();

    assert!(!fixture.is_released("first"));
    fixture.expect("Unmount").await.answer(json!({"Err": "unknown id"})).await;
    fixture.volumes.release(&"first".into()).await;

    assert!(!fixture.is_released("last"));
    fixture.expect("Unmount").await.answer(json!({"Err": "busy"})).await;
    let retry = fixture.expect("Unmount").await;
    assert!(!fixture.is_released("last"));
    umount(&point).unwrap();
    retry.answer(json!({"Err": "unknown id"})).await;
    fixture.volumes.release(&"last".into()).await;
    assert_eq!(fs::read_dir(fixture.path(RECORDS)).unwrap().count(), 0);
}

#[tokio::test]
async fn hung_mount_delays_no_kill_and_is_undone_before_the_next_mount() {
    let fixture = Fixture::new();
    let launch = fixture.attach("killed");
    let hung = fixture.expect_mount().await;
    launch.abort();
    assert!(fixture.is_released("killed"));

    let _replacement = fixture.attach("replacement");
    fixture.expect("Activate").await.answer(json!({"Implements": ["VolumeDriver"]})).await;
    hung.answer(json!({"Mountpoint": fixture.path("mounts/a")})).await;

    let unmount = fixture.expect("Unmount").await;
    assert!(unmount.request.contains("killed-0"));
    unmount.answer(json!({})).await;
    fixture.expect("Get").await;
}

#[tokio::test]
async fn restart_keeps_live_mounts_and_undoes_an_interrupted_mount() {
    let mut fixture = Fixture::new();
    fixture.mount("live", "mounts/a").await.unwrap();
    let _launch = fixture.attach("interrupted");
    let _unanswered = fixture.expect_mount().await;

    fixture.volumes = ExternalVolumes::open(&fixture.path(""), VolumeDrivers::default()).unwrap();
    fixture.volumes.recover(&["live".to_owned()].into()).unwrap();
    drop(fixture.expect("Unmount").await);
    let retry = fixture.expect("Unmount").await;
    assert!(retry.request.contains("interrupted-0"));
    retry.answer(json!({})).await;
    assert!(!fixture.is_released("live"));
    assert!(fixture.expect("Unmount").await.request.contains("live-0"));
}

#[tokio::test]
async fn refuses_mount_that_other_tasks_could_reach() {
    let fixture = Fixture::new();
    for (container, path) in [("a", "elsewhere"), ("b", "mounts"), ("c", "mounts/../x")] {
        assert!(matches!(fixture.mount(container, path).await, Err(AttachError::Outside(_))));
        assert!(fixture.is_released(container));
        fixture.expect("Unmount").await.answer(json!({})).await;
    }
    fs::set_permissions(fixture.path("mounts"), Permissions::from_mode(0o711)).unwrap();
    assert!(matches!(fixture.attach("d").await.unwrap(), Err(AttachError::Exposed(_))));
}
