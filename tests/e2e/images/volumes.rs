//! Volumes of tasks with and without an image.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use mezzo_sdk::resource::{reserved, scalar, volume};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{
    Event, Framework, Image, OfferCapacity, Scheduler, Secret, Volume, is_terminal, operation,
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use super::{Fixture, assert_failed, succeeded};
use crate::framework::{Probe, task};

#[test]
fn working_directory_cannot_be_below_a_closed_directory_of_a_host_path() {
    let host = tempfile::tempdir().expect("a temporary directory should be created");
    for (name, mode) in [
        ("", 0o755),
        ("open", 0o755),
        ("open/inner", 0o755),
        ("closed", 0o700),
        ("closed/inner", 0o755),
    ] {
        let path = host.path().join(name);
        fs::create_dir_all(&path).expect("the directory should be created");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("chmod should succeed");
    }

    let path = host.path().display();
    let fixture = Fixture::start(&[&format!("--allowed-host-paths={path}")]);
    let mount = format!("--volume={path}:/host");
    let open = fixture.shell(&[&mount, "--docker-option=workdir=/host/open/inner"], "pwd");
    assert_eq!(open, "/host/open/inner");

    fixture.assert_refused(
        &[&mount, "--docker-option=workdir=/host/closed/inner"],
        "cannot enter the working directory",
    );
    fixture.assert_refused(
        &[&mount, "--volume=/host/closed/inner", "--docker-option=workdir=/host/closed/inner"],
        "Permission denied",
    );
}

/// A task must not start in a working directory if its user may not enter the parent directory.
/// Regression test: the parent was a volume, and a symlink redirected that volume's mount point to
/// `/proc`. procfs was then mounted over the volume, so the permission check did not see the
/// volume's mode.
#[test]
fn working_directory_cannot_be_on_a_volume_that_proc_covers() {
    let host = tempfile::tempdir().expect("a temporary directory should be created");
    for (name, mode) in [("", 0o755), ("closed", 0o700), ("closed/inner", 0o755)] {
        let path = host.path().join(name);
        fs::create_dir_all(&path).expect("the directory should be created");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("chmod should succeed");
    }
    symlink("/proc", host.path().join("link")).expect("the symlink should be created");

    let path = host.path().display();
    let fixture = Fixture::start(&[&format!("--allowed-host-paths={path}")]);
    let parent_volume = format!("--volume={path}:/host");
    let closed_volume = format!("--volume={path}/closed:/host/link");
    fixture.assert_refused(
        &[&parent_volume, &closed_volume, "--docker-option=workdir=/proc/inner"],
        "cannot enter the working directory",
    );
}

#[test]
fn host_paths_must_be_allowed_by_the_agent() {
    let host = tempfile::tempdir().expect("a temporary directory should be created");
    let host_path = |name: &str| host.path().join(name).display().to_string();
    for name in ["data", "config", "private"] {
        fs::create_dir(host_path(name)).expect("the directory should be created");
    }
    fs::write(host_path("config/file"), "setting").expect("the write should succeed");
    symlink("../private", host_path("data/link")).expect("the symlink should be created");
    let fixture = Fixture::start(&[&format!(
        "--allowed-host-paths={}:idmap,{}:ro",
        host_path("data"),
        host_path("config")
    )]);

    let data = format!("{}:/srv/data", host_path("data"));
    let config = format!("{}:/etc/app.conf:ro", host_path("config/file"));
    let script = "touch /srv/data/new; ! echo 2>/dev/null >/etc/app.conf && cat /etc/app.conf";
    assert_eq!(fixture.shell(&["-v", &data, "-v", &config], script), "setting");
    assert_eq!(fs::metadata(host_path("data/new")).expect("the path should exist").uid(), 0);

    assert_eq!(
        fixture.shell(&["-v", &data, "-v", "modules:/srv/data/a/b"], "stat -c %u /srv/data/a"),
        "0"
    );

    // `config` was allowed without the `idmap` option. Root in the container therefore accesses it
    // as an unprivileged host user, and cannot read a file that only the host's root may read.
    fs::set_permissions(host_path("config/file"), fs::Permissions::from_mode(0o600))
        .expect("chmod should succeed");
    fixture.shell(&["-v", &config], "! cat /etc/app.conf");
    fs::set_permissions(host_path("config/file"), fs::Permissions::from_mode(0o644))
        .expect("chmod should succeed");

    // The agent creates missing mount points. An unprivileged task must not be able to use that to
    // create a file in a directory that root owns.
    let plant_arguments = [
        "run",
        "--user=nobody",
        "-v",
        &format!("{}:d", host_path("data")),
        "-v",
        "./stdout:d/planted",
        "--",
        "true",
    ];
    assert_failed(
        &fixture.cluster.mezzo(&plant_arguments).expect("mezzo should run"),
        "Permission denied",
    );

    fixture.assert_refused(&["-v", &format!("{}:/x", host_path("config"))], "only for reading");
    for path in [host_path("private"), host_path("data/link"), "/etc".to_owned()] {
        fixture.assert_refused(&["-v", &format!("{path}:/x:ro")], "--allowed-host-paths");
    }
    fixture.assert_refused(&["--docker-option=device=/dev/loop-control"], "--allowed-devices");
    fixture.assert_refused(
        &["-v", &format!("{}:/bin/busybox/x", host_path("data"))],
        "volume at \"/bin/busybox/x\"",
    );

    let without_image = [
        "run",
        "--user=nobody",
        "-v",
        &format!("{}:in/here:ro", host_path("config")),
        "--",
        "cat",
        "in/here/file",
    ];
    assert_eq!(fixture.mezzo(&without_image), "setting");
}

#[test]
fn link_cannot_redirect_a_volume_to_the_root_directory() {
    let fixture = Fixture::start(&[]);
    let image = fixture.registry.push_busybox("linked", "ln -s / link", &[]);
    let image = image.expect("the image should be pushed");
    let run = ["run", "--image", &image, "--volume=cache:/link", "--", "true"];
    let output = fixture.cluster.mezzo(&run).expect("mezzo should run");
    assert_failed(&output, "cannot mount the volume at \"/link\"");
}

/// The attack: a task waits until the host mounts a file system below its read-only volume, and
/// then writes to it.
#[test]
fn later_mount_of_the_host_is_not_writable_in_a_read_only_volume() -> anyhow::Result<()> {
    const NONE: Option<&str> = None;
    let host = tempfile::tempdir()?;
    let volume = host.path();
    let late = host.path().join("late");
    // Share the mount, as systemd does with all mounts of the host.
    mount(NONE, volume, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;

    let attack = || {
        mount(NONE, volume, NONE, MsFlags::MS_SHARED, NONE)?;
        fs::create_dir(&late)?;
        let fixture = Fixture::start(&[&format!("--allowed-host-paths={}:ro", volume.display())]);
        let script = "until test -e in/go; do sleep 0.05; done; touch in/late/file; echo tried";
        let option = format!("--volume={}:in:ro", volume.display());
        fixture.mezzo(&[
            "run",
            "--detach",
            "--name=waits",
            "--user=nobody",
            &option,
            "--",
            "sh",
            "-c",
            script,
        ]);

        mount(NONE, &late, Some("tmpfs"), MsFlags::empty(), NONE)?;
        fs::write(volume.join("go"), "")?;
        assert!(fixture.mezzo(&["logs", "--follow", "waits"]).contains("tried"));
        anyhow::Ok(late.join("file").exists())
    };

    let has_written = attack();
    umount2(volume, MntFlags::MNT_DETACH)?;
    assert!(!has_written?, "the task wrote to its read-only volume");
    Ok(())
}

/// The attack: through the host's procfs, a task reads the secrets and the sandbox of another task
/// of its user.
#[test]
fn host_path_cannot_show_the_processes_of_the_host() {
    let host = tempfile::tempdir().expect("a temporary directory should be created");
    let chroot = host.path().display();
    let proc = host.path().join("proc");
    fs::create_dir(&proc).expect("the directory should be created");
    fs::set_permissions(&host, fs::Permissions::from_mode(0o755)).expect("chmod should succeed");
    let fixture = Fixture::start(&[&format!("--allowed-host-paths={chroot}:ro,/proc:ro")]);
    let list = |source: &str| {
        let volume = format!("--volume={source}:in:ro");
        let run = ["run", "--user=nobody", &volume, "--", "ls", "in"];
        fixture.cluster.mezzo(&run).expect("mezzo should run")
    };

    mount(Some("proc"), &proc, Some("proc"), MsFlags::empty(), None::<&str>)
        .expect("procfs should mount");
    let refused = [&chroot.to_string(), &format!("{chroot}/proc/1"), "/proc", "/proc/1"].map(list);
    umount2(&proc, MntFlags::MNT_DETACH).expect("procfs should unmount");

    for output in &refused {
        assert_failed(output, "shows the machine's processes");
    }
    fixture.assert_refused(&["--volume=/proc:/in:ro"], "shows the machine's processes");
    assert!(succeeded(&list("/proc/sys")).contains("kernel"));
}

#[test]
fn named_volumes_outlive_tasks_and_image_volumes_do_not() {
    let mut fixture = Fixture::start(&["--allowed-devices=/dev/loop-control"]);
    fixture.shell(&["-v", "cache:/cache"], "echo kept >/cache/file; echo lost >/file");
    assert_eq!(fixture.shell(&["-v", "cache:/c:ro"], "test ! -e /file; cat /c/file"), "kept");
    assert_eq!(fixture.shell(&["-v", "cache:/c", "--role=other"], "ls /c"), "");
    fixture.shell(
        &["--docker-option=device=/dev/null:/null"],
        "test -c /dev/loop-control; echo >/null",
    );

    let tools = fixture
        .registry
        .push_busybox("tools", "echo tool >tool", &[])
        .expect("the image should be pushed");
    let [writable, read_only] = ["/a", "/b:ro"].map(|target| format!("image://{tools}:{target}"));
    let script = "cat /a/tool; echo changed >/a/tool; ! touch /b/new 2>/dev/null && cat /b/tool";
    for _ in 0..2 {
        assert_eq!(fixture.shell(&["-v", &writable, "-v", &read_only], script), "tool\ntool");
    }

    let nested = ["-v", &read_only, "-v", "./out:/b/new/out"];
    let script = "touch /b/new/out/file && ! touch /b/new/file 2>/dev/null && ls /b/new/out";
    assert_eq!(fixture.shell(&nested, script), "file");

    let in_sandbox = format!("image://{tools}:tools");
    assert_eq!(
        fixture.mezzo(&["run", "--user=nobody", "-v", &in_sandbox, "--", "cat", "tools/tool"]),
        "tool"
    );
    fixture.wait_until_released();
}

#[test]
fn fetched_links_cannot_redirect_volumes() {
    let fixture = Fixture::start(&[]);
    let files = fixture.cluster.directory().join("files");
    fs::create_dir_all(files.join("victim")).expect("the directory should be created");
    symlink(files.join("victim"), files.join("link")).expect("the symlink should be created");
    fs::write(files.join("app.conf"), "fetched").expect("the write should succeed");
    let status = std::process::Command::new("tar")
        .current_dir(&files)
        .args(["cf", "a.tar", "link", "app.conf"])
        .status();
    assert!(status.expect("tar should run").success());
    let uri = format!("--uri={}/a.tar", files.display());

    assert_eq!(
        fixture.shell(&[&uri, "-v", "./app.conf:/etc/app.conf"], "cat /etc/app.conf"),
        "fetched"
    );

    for volume in ["./link:x", "./link/new:x", "./x:link/new"] {
        let output =
            fixture.cluster.mezzo(&["run", "--user=nobody", &uri, "-v", volume, "--", "true"]);
        assert_failed(&output.expect("the command should run"), "cannot mount a volume");
    }
    assert_eq!(
        fs::read_dir(files.join("victim")).expect("the directory should be readable").count(),
        0
    );
}

#[tokio::test]
async fn secrets_are_files_anywhere_in_an_image() {
    let fixture = Fixture::start(&[]);
    let mut probe = Probe::connect(&fixture.cluster).await;
    let with_secrets = task("knows")
        .image(Image::named(&fixture.busybox))
        .user("app")
        .secret_file("creds/a", Secret::value("one"))
        .secret_file("/run/secrets/b", Secret::value("two"))
        .shell(r#"[ "$(cat $MESOS_SANDBOX/creds/a /run/secrets/b) $(stat -f -c %T /run/secrets/b)" = "onetwo ramfs" ]"#);
    let status = probe.run(with_secrets).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
}

#[tokio::test]
async fn persistent_volume_keeps_data_between_tasks_in_an_image() {
    let fixture = Fixture::start(&[]);
    let framework = Framework::new("db", "root").roles(["db".to_owned()]);
    let (calls, mut events) = Scheduler::connect(fixture.cluster.address(), framework)
        .await
        .expect("the framework should subscribe");

    let disk = reserved(scalar("disk", 64.0), "db", None);
    let data = volume(disk.clone(), "data-1", "data");
    let with_volume = |id, script| {
        let task = task(id).image(Image::named(&fixture.busybox)).user("app").shell(script);
        task.resource(data.clone()).volume(Volume::path("data", "/var/lib/db"))
    };
    let mut tasks = vec![
        with_volume("reads", "grep row /var/lib/db/table"),
        with_volume("writes", "echo row >$MESOS_SANDBOX/data/table"),
    ];

    let mut creation =
        Some(vec![operation::reserve(vec![disk]), operation::create(vec![data.clone()])]);
    let mut finished = 0;
    while finished < 2 {
        match events.next().await.expect("the subscription should stay open") {
            Event::Offers(offers) => {
                for offer in offers {
                    let fitted_task =
                        tasks.last().and_then(|task| OfferCapacity::of(&offer).fit(task));
                    if fitted_task.is_some() {
                        tasks.pop();
                    }
                    let launch = fitted_task.map(|task| vec![operation::launch(vec![task])]);

                    let operations = creation.take().or(launch).unwrap_or_default();
                    let refuse_for = Some(std::time::Duration::from_millis(100));
                    calls
                        .accept(vec![offer.id], operations, refuse_for)
                        .await
                        .expect("ACCEPT should succeed");
                }
            }
            Event::Update(status) if is_terminal(status.state()) => {
                assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
                finished += 1;
            }
            _ => {}
        }
    }

    // Regression test for an escape on Linux 6.1. Mounts hide the agent's work directory from
    // tasks, but two cooperating tasks could obtain a descriptor of the directory beneath those
    // mounts. File ownership did not stop them from reading this volume, because all tasks with an
    // image share the same host user ids. So check that even the owner of the volume's files cannot
    // reach them through the work directory.
    let work_dir = fixture.cluster.agent_work_dir();
    let table = "volumes/roles/db/data-1/table";
    let owner = fs::metadata(work_dir.join(table)).expect("the task should have written").uid();
    for path in [table, "slaves/."] {
        let mut attacker = std::process::Command::new("setpriv");
        attacker.args([&format!("--reuid={owner}"), "ls", path]).current_dir(&work_dir);
        let stderr = attacker.env("LC_ALL", "C").output().expect("setpriv should run").stderr;
        assert!(String::from_utf8_lossy(&stderr).contains("Permission denied"), "{path}");
    }
}

/// The Docker option `device` must reject paths below `/dev/shm` and `/dev/fd`. Otherwise a task
/// could plant a symlink there and make the agent mount any host path.
#[test]
fn device_parameter_mounts_only_devices() {
    let fixture = Fixture::start(&[]);
    let shared = tempfile::tempdir_in("/dev/shm").expect("a temporary directory should be created");
    symlink("/etc", shared.path().join("link")).expect("the symlink should be created");
    let node = shared.path().join("null");
    mknod(&node, SFlag::S_IFCHR, Mode::S_IRWXU, makedev(1, 3)).expect("mknod should succeed");
    for source in [shared.path().join("link"), node, "/dev/fd/0/x".into(), "/dev/pts".into()] {
        let option = format!("--docker-option=device={}:/loot", source.display());
        fixture.assert_refused(&[&option], "is not a device in /dev");
    }
}

#[test]
fn whole_sandbox_can_be_mounted() {
    let fixture = Fixture::start(&[]);
    // With a URI, `mezzo run` does not take the source for a local directory.
    fixture.shell(&["--volume=.:/app", "--uri=/etc/passwd"], "test -f /app/passwd");
}
