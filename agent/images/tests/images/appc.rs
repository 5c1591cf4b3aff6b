//! App Container images.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::archive::{Entry, archive, file, hard_link, symlink};
use crate::support::http::{Delivery, Response, Server};
use crate::support::image::{Compression, TestImage, digest};
use crate::support::{Agent, always_pull_request, assert_fails, names, run, wait_until};

const APP: &str = "acis/app-latest-linux-amd64.aci";

fn manifest(mut fields: Value) -> Entry {
    fields["acKind"] = json!("ImageManifest");
    file("./manifest", fields.to_string())
}

fn aci(content: &str) -> Vec<u8> {
    archive([file("rootfs/a", content), hard_link("./rootfs/b", "rootfs/a"), manifest(json!({}))])
}

fn agent_with_directory() -> Agent {
    Agent::with_config(|config| {
        config.appc_prefix = config.directory.with_file_name("acis").display().to_string();
    })
}

#[tokio::test]
async fn downloads_image_once_and_keeps_it_across_restart() {
    let server = Server::start("127.0.0.1", |request| match request.target.as_str() {
        "/team/app-1.2-linux-amd64.aci" => Response::new(302, "").header("location", "/moved"),
        "/moved" => Response::new(200, aci("one")),
        _ => Response::new(404, ""),
    });
    let mut agent = Agent::with_config(|config| config.appc_prefix = "http://".to_owned());
    let name = format!("appc://{}/team/app,version=1.2", server.host());

    for _ in 0..2 {
        assert_eq!(agent.read(&agent.pull(&name).await.unwrap(), "b"), b"one");
        agent.restart();
    }
    assert_eq!(server.count_gets("/moved"), 1);

    assert_fails(agent.pull(&format!("{name},arch=other")).await, "404");

    agent.images.remove(&agent.image_names()[0].parse().unwrap()).unwrap();
    agent.assert_empty();
}

#[tokio::test]
async fn interrupted_and_cancelled_downloads_leave_nothing() {
    let server = Server::start("127.0.0.1", |request| {
        let delivery = if request.is_get_of("cut") { Delivery::Cut } else { Delivery::Stall };
        Response::new(200, aci("one")).deliver(delivery(1000))
    });
    let agent =
        Agent::with_config(|config| config.appc_prefix = format!("http://{}", server.host()));

    assert_fails(agent.pull("appc://cut").await, "could not download cut-latest-linux-amd64.aci");

    tokio::select! {
        result = agent.pull("appc://stalled") => panic!("{result:?}"),
        () = wait_until(|| server.count_gets("/stalled") == 1) => {}
    }
    wait_until(|| server.connections() == 0 && agent.list_store_dir("blobs").is_empty()).await;
    agent.assert_empty();
}

#[tokio::test]
async fn id_and_digest_pin_the_uncompressed_archive() {
    let agent = agent_with_directory();
    let tar = agent.write("app.tar", aci("one"));
    let sum = String::from_utf8(run(Command::new("sha512sum").arg(&tar))).unwrap();
    let pinned = [
        format!("appc://app,id=sha512-{}", &sum[..128]),
        format!("appc://app@{}", digest(aci("one"))),
    ];

    agent.write(APP, aci("two"));
    agent.pull("appc://app").await.unwrap();
    for name in &pinned {
        assert_fails(agent.pull(name).await, "does not match the requested id");
    }

    agent.write(APP, run(Command::new("gzip").arg("--stdout").arg(&tar)));
    for name in [&pinned[0], &pinned[1], "appc://app"] {
        assert_eq!(agent.read(&agent.send(always_pull_request(name)).await.unwrap(), "a"), b"one");
    }
}

#[tokio::test]
async fn same_archive_as_oci_layer_does_not_poison_the_store() {
    let agent = agent_with_directory();
    let _oci = agent.load("oci", &TestImage::new(&[aci("one")], Compression::Gzip)).await.unwrap();
    agent.write(APP, aci("one"));
    assert_eq!(agent.read(&agent.pull("appc://app").await.unwrap(), "a"), b"one");
}

#[tokio::test]
async fn unpacks_only_rootfs_and_only_into_the_layer() {
    let agent = agent_with_directory();
    let entries = [
        manifest(json!({})),
        file("rootfs/../../escaped", ""),
        file("rootfs2/other", ""),
        symlink("rootfs/up", ".."),
        file("rootfs/up/inside", ""),
    ];
    agent.write(APP, archive(entries));

    let layer = agent.pull("appc://app").await.unwrap().layers()[0].to_string();
    assert_eq!(names(&agent.images.layers_dir().join(&layer)), ["inside", "up"]);
    assert_eq!(agent.list_store_dir("layers"), [layer]);
}

#[tokio::test]
async fn refuses_invalid_and_hostile_images() {
    let agent = agent_with_directory();
    for (entries, expected) in [
        (vec![file("rootfs/manifest", "")], "no file named 'manifest'"),
        (vec![symlink("manifest", "/etc/passwd")], "manifest is invalid"),
        (vec![file("manifest", vec![b' '; 5 << 20])], "larger than 4 MiB"),
        (vec![file("manifest", r#"{"acKind": "PodManifest"}"#)], "acKind"),
        (vec![manifest(json!({"dependencies": [{"imageName": "base"}]}))], "dependencies"),
        (vec![manifest(json!({"app": {"exec": ["a\0"]}}))], "NUL byte"),
        (vec![manifest(json!({})), symlink("rootfs", "/")], "would replace the root"),
        (vec![manifest(json!({})), hard_link("rootfs/a", "/etc/passwd")], "outside the root"),
    ] {
        agent.write(APP, archive(entries));
        assert_fails(agent.pull("appc://app").await, expected);
    }

    fs::remove_file(agent.path(APP)).unwrap();
    assert_fails(agent.pull("appc://app").await, "check the image's name and labels");

    std::os::unix::fs::symlink(agent.write("private", aci("one")), agent.path(APP)).unwrap();
    assert_fails(agent.pull("appc://app").await, "outside the image directory");
    agent.assert_empty();
}

#[test]
fn default_source_uses_tls() {
    assert_eq!(Agent::new().config.appc_prefix, "https://");
}
