//! Docker's defaults for volumes.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Fixture, succeeded};

const DATA: &str = "mkdir -p data/sub; echo seed >data/sub/file; ln data/sub/file data/hard
    ln -s /etc/passwd data/link; mkfifo data/pipe; touch data/deleted; ln -s /data alias
    chown -hR 1000:50 data; chmod 750 data";

#[test]
fn empty_named_volume_receives_the_files_of_the_image() -> anyhow::Result<()> {
    let fixture = Fixture::start(&[]).with_image(DATA, &[]);
    let add_layer = r#"mkdir data; touch data/.wh.deleted data/upper; tar cf t data/.wh.deleted data/upper
        umoci raw add-layer --image "$0" t"#;
    let image = fixture.registry.local_reference("custom");
    let directory = tempfile::tempdir()?;
    succeeded(
        &Command::new("sh").args(["-ec", add_layer, &image]).current_dir(&directory).output()?,
    );
    fixture.registry.push("custom")?;

    let list = "cd /data; stat -c '%u:%g %a' .; stat -c '%N %F %u:%g %a %Y' * sub/*
        stat -c %h hard; cat hard";
    assert_eq!(fixture.shell(&["-v", "a:/data:ro,z"], list), fixture.shell(&[], list));

    fixture.shell(&["--user=app", "-v", "a:/data"], "rm /data/hard");
    fixture.shell(&["-v", "a:/data"], "test ! -e /data/hard");

    assert_eq!(fixture.shell(&["-v", "b:/data:nocopy"], "ls -A /data"), "");
    fixture.shell(&["--instances=4", "-v", "b:/alias"], "grep seed /data/sub/file");

    // A reader leaves the empty volume of another user alone.
    fixture.shell(&["--user=app", "-v", "c:/new"], "true");
    assert_eq!(fixture.shell(&["-v", "c:/home:ro"], "ls -A /home"), "");
    fixture.shell(&["--user=app", "-v", "c:/new"], "touch /new/file");
    Ok(())
}

#[test]
fn anonymous_volumes_are_writable_and_show_the_image() {
    let volumes =
        ["--config.volume=/data", "--config.volume=/new", "--config.volume=/sys/fs/cgroup"];
    let fixture = Fixture::start(&[]).with_image(DATA, &volumes);
    let script = "mkdir /data/a /new/a /home/app/a; ! touch /tmp/a && cat /data/hard";
    for _ in 0..2 {
        assert_eq!(
            fixture.shell(&["--read-only", "--user=app", "-v", "/home/app"], script),
            "seed"
        );
    }

    // The usual way to keep an image's `node_modules` visible inside a mounted source tree.
    assert_eq!(
        fixture.shell(&["-v", "./source:/data", "-v", "/data/sub"], "ls /data; cat /data/sub/file"),
        "sub\nseed"
    );

    // Root needs its capabilities to enter `/data`.
    assert_eq!(
        fixture.shell(
            &["-v", "v:/data", "-v", "/data/sub", "--docker-option=workdir=/data/sub"],
            "cat file"
        ),
        "seed"
    );
}

#[test]
fn anonymous_volumes_hide_no_other_mounts_and_tolerate_dangling_links() {
    let fixture = Fixture::start(&[]).with_image(
        "ln -s /mnt m; ln -s /missing dangling",
        &["--config.volume=/m", "--config.volume=/dangling"],
    );
    fixture.shell(&["-v", "keep:d"], "echo kept >$MESOS_SANDBOX/d/file");
    let mount = "--docker-option=mount=type=volume,source=keep,target=/keep,readonly";
    assert_eq!(fixture.shell(&[mount], "touch /keep/new || cat /keep/file"), "kept");
    fixture.shell(
        &["-v", "/etc", "--docker-option=dns=192.0.2.1"],
        "test -s /etc/hosts; grep 192.0.2.1 /etc/resolv.conf",
    );
}

#[test]
fn tmpfs_options_take_effect() {
    let fixture = Fixture::start(&[]).with_image(DATA, &[]);
    let flags = [
        "--docker-option=tmpfs=/run:noexec",
        "--docker-option=tmpfs=/data:ro,noatime,size=1%",
        "--docker-option=tmpfs=/own:mode=710,uid=1000,gid=50,nr_inodes=1k",
    ];
    let script = "cp /bin/busybox /run/true; cp /run/true /own; /own/true
        /run/true || touch /data/a || stat -c '%u:%g %a' /run /data /own; stat -fc %c /own";
    assert_eq!(fixture.shell(&flags, script), "0:0 1777\n0:0 750\n1000:50 710\n1024");
}

#[test]
fn missing_host_directory_is_created_only_where_the_task_may_write() -> anyhow::Result<()> {
    let host = tempfile::tempdir()?;
    let closed = ["plain", "read", "outside"];
    for name in closed.iter().chain(&["open", "open/ro"]) {
        fs::create_dir(host.path().join(name))?;
    }
    symlink("../outside", host.path().join("open/link"))?;
    let path = host.path().display();
    let allowed =
        format!("{path}/open:idmap,{path}/open/ro:ro:idmap,{path}/plain,{path}/read:ro:idmap");
    let fixture = Fixture::start(&["--allowed-host-paths", &allowed]);

    fixture.shell(&["-v", &format!("{path}/open/a/b:/data:Z")], "touch /data/file");
    assert!(host.path().join("open/a/b/file").exists());

    for (parent, error) in [
        ("plain", "cannot create it"),
        ("read", "No such file"),
        ("open/ro", "No such file"),
        ("open/link", "No such file"),
    ] {
        fixture.assert_refused(&["-v", &format!("{path}/{parent}/new:/data:ro")], error);
    }
    assert!(closed.iter().all(|name| !host.path().join(name).join("new").exists()));
    Ok(())
}
