//! Isolation between tasks that run as the same user.

use std::os::unix::fs::PermissionsExt;

use nix::mount::{MsFlags, mount, umount};

use super::executors::executor;
use super::*;

impl Fixture {
    /// Runs a shell command as user `nobody` and returns its output.
    async fn run_as_nobody(
        &mut self,
        id: &str,
        shell_command: &str,
        resources: &[v1::Resource],
    ) -> String {
        let mut task = as_nobody(spec(id, shell_command));
        task.resources += Resources::from_proto(resources).expect("resources");
        self.run_for_output(id, task).await
    }

    /// Runs the container `id` until it ends, and returns its output.
    async fn run_for_output(&mut self, id: &str, task: ContainerSpec) -> String {
        self.containers.launch(task);
        self.expect_started().await;
        self.expect_exited().await;
        self.containers.destroy(&id.into());
        self.expect_destroyed(id).await;
        self.output(id, "stdout")
    }

    /// Creates a volume with a file that only user `nobody` can read.
    fn make_volume(&self, role: &str) -> PathBuf {
        // Tasks must be able to traverse the directories that lead to the volume.
        let traversable = PermissionsExt::from_mode(0o755);
        fs::set_permissions(self.temp_dir.path(), traversable).expect("mode");
        let volume = self.temp_dir.path().join("work/volumes/roles").join(role).join("v");
        fs::create_dir_all(&volume).expect("directory");
        let file = volume.join("file");
        fs::write(&file, format!("of {role}\n")).expect("written");
        for path in [&volume, &file] {
            std::os::unix::fs::chown(path, Some(65_534), Some(65_534)).expect("owner");
        }
        file
    }
}

fn volume(role: &str) -> v1::Resource {
    let json = format!(
        r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
            "reservations": [{{"type": "DYNAMIC", "role": "{role}"}}],
            "disk": {{"persistence": {{"id": "v"}},
                "volume": {{"mode": "RW", "container_path": "data"}}}}}}]"#
    );
    Resources::parse(&json, "*").expect("a volume").to_proto().remove(0)
}

/// Makes the task opt out of seccomp.
fn unconfined(spec: ContainerSpec) -> ContainerSpec {
    with_task(spec, |task| {
        let seccomp = Some(v1::SeccompInfo { unconfined: Some(true), ..Default::default() });
        task.container = Some(v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos as i32,
            linux_info: Some(v1::LinuxInfo { seccomp, ..Default::default() }),
            ..Default::default()
        });
    })
}

fn as_nobody(spec: ContainerSpec) -> ContainerSpec {
    ContainerSpec { user: "nobody".to_owned(), ..spec }
}

#[tokio::test(flavor = "multi_thread")]
async fn task_sees_no_volumes_but_its_own() {
    let mut f = Fixture::new().await;
    let web = f.make_volume("web");
    let batch = f.make_volume("batch");
    let line = format!(
        "cat {web}; (echo taken >{web}); ls {roles}; cat data/file; echo more >>data/file",
        web = web.display(),
        roles = f.temp_dir.path().join("work/volumes/roles").display(),
    );

    let stdout = f.run_as_nobody("c1", &line, &[volume("batch")]).await;
    assert_eq!(stdout, "batch\nof batch\n");
    assert_eq!(fs::read_to_string(&web).expect("file"), "of web\n");
    assert_eq!(fs::read_to_string(&batch).expect("file"), "of batch\nmore\n");

    let stdout = f.run_as_nobody("c2", &line, &[]).await;
    assert_eq!(stdout, "");
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn executor_sees_volumes_when_it_gets_them() {
    let mut f = Fixture::new().await;
    let web = f.make_volume("web");
    let batch = f.make_volume("batch");
    let roles = f.temp_dir.path().join("work/volumes/roles").display().to_string();
    let line = format!(
        "ls {roles}; touch ready; while ! [ -e go ]; do sleep 0.05; done; \
         ls {roles}; cat data/file; echo more >>data/file"
    );
    let mut spec = executor("e1", &line);
    spec.user = "nobody".to_owned();
    let resources =
        Resources::from_proto(&[volume("batch")]).expect("valid") + spec.resources.clone();

    f.containers.launch(spec);
    f.expect_started().await;
    f.wait_until("it looks", |f| f.sandbox("e1").join("ready").exists()).await;

    // The first update adds the volume. The second update has the same resources, and must leave
    // the volume mounted.
    for resize_seq in [1, 2] {
        f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), resources.clone(), resize_seq);
        let updated = ContainerEvent::Updated { container: "e1".into(), resize_seq };
        assert_eq!(f.next_event().await, updated);
    }

    fs::write(f.sandbox("e1").join("go"), "").expect("go");
    f.expect_exited().await;
    f.containers.destroy(&"e1".into());
    f.expect_destroyed("e1").await;

    assert_eq!(f.output("e1", "stdout"), "batch\nof batch\n", "{}", f.output("e1", "stderr"));
    assert_eq!(fs::read_to_string(&batch).expect("file"), "of batch\nmore\n");
    assert_eq!(fs::read_to_string(&web).expect("file"), "of web\n");
    f.finish().await;
}

/// Even a root task that asks for no seccomp filter must not create user and cgroup namespaces. In
/// those namespaces it could mount its own cgroups and raise their limits.
#[tokio::test(flavor = "multi_thread")]
async fn root_cannot_lift_its_limits_without_a_filter() {
    let mut f = Fixture::new().await;
    let line = "unshare --user --cgroup --mount true; test $? = 1 && unshare --help >/dev/null";
    f.containers.launch(unconfined(spec("c1", line)));
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(0), "{}", f.output("c1", "stderr"));
    f.containers.destroy(&"c1".into());
    f.expect_destroyed("c1").await;
    f.finish().await;
}

/// Connects to an abstract Unix socket. Then tries to take the listener's stdout, and to join its
/// user namespace through the pidfd and through a namespace descriptor. Where the kernel does not
/// return these descriptors, the script tries the calls on itself.
const ENTER_PEER: &str = r#"
import ctypes, fcntl, os, socket, sys
SO_PEERPIDFD, PIDFD_GETFD, GET_USER_NAMESPACE, NEWUSER = 77, 438, 0xFF09, 0x10000000
libc = ctypes.CDLL(None, use_errno=True)
peer = socket.socket(socket.AF_UNIX)
peer.connect("\0" + sys.argv[1])
try: pidfd = peer.getsockopt(socket.SOL_SOCKET, SO_PEERPIDFD)
except OSError: pidfd = os.pidfd_open(os.getpid())
try: namespace = fcntl.ioctl(pidfd, GET_USER_NAMESPACE)
except OSError: namespace = os.open("/proc/self/ns/user", os.O_RDONLY)
def report(result): print("allowed" if result >= 0 else os.strerror(ctypes.get_errno()))
report(libc.syscall(PIDFD_GETFD, pidfd, 1, 0))
report(libc.setns(pidfd, NEWUSER))
report(libc.setns(namespace, 0))
report(libc.setns(namespace, ctypes.c_uint64(1 << 32)))
"#;

#[tokio::test(flavor = "multi_thread")]
async fn task_cannot_enter_another_task_of_its_user() {
    let mut f = Fixture::new().await;
    let name = format!("mezzo-test-{}", std::process::id());
    let listen = format!(
        r#"unshare --user /usr/bin/python3 -c 'import signal, socket
listener = socket.socket(socket.AF_UNIX); listener.bind("\0{name}"); listener.listen()
print("listening", flush=True); signal.pause()'"#
    );
    f.containers.launch(as_nobody(unconfined(spec("victim", &listen))));
    f.expect_started().await;
    f.wait_until("the victim listens", |f| f.output("victim", "stdout") == "listening\n").await;

    let enter = format!("/usr/bin/python3 -c '{ENTER_PEER}' {name}");
    for (id, task) in [("c1", spec("c1", &enter)), ("c2", unconfined(spec("c2", &enter)))] {
        let output = f.run_for_output(id, as_nobody(task)).await;
        assert_eq!(
            output,
            "Operation not permitted\n".repeat(4),
            "{id}: {}",
            f.output(id, "stderr")
        );
    }

    f.containers.destroy(&"victim".into());
    f.expect_exited().await;
    f.expect_destroyed("victim").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_mount_of_procfs_is_hidden() {
    let mut f = Fixture::new().await;
    fs::set_permissions(f.temp_dir.path(), PermissionsExt::from_mode(0o755)).expect("mode");
    let chroot_proc = f.temp_dir.path().join("chroot proc");
    fs::create_dir(&chroot_proc).expect("directory");
    fs::write(chroot_proc.join("file"), "").expect("written");

    let line = format!("cd '{}' && ls", chroot_proc.display());
    assert_eq!(f.run_as_nobody("c1", &line, &[]).await, "file\n");

    mount(Some("proc"), &chroot_proc, Some("proc"), MsFlags::empty(), None::<&str>).expect("mount");
    let while_mounted = f.run_as_nobody("c2", &line, &[]).await;
    umount(&chroot_proc).expect("unmount");
    assert_eq!(while_mounted, "");

    assert_eq!(f.run_as_nobody("c3", &line, &[]).await, "file\n");
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sockets_of_systemd_are_hidden() {
    let mut f = Fixture::new().await;
    for (id, directory) in [("c1", "/run/dbus"), ("c2", "/run/user")] {
        fs::create_dir_all(directory).expect("directory");
        let _file = tempfile::NamedTempFile::new_in(directory).expect("a file");
        let line = format!("ls -A {directory} && echo listed");
        assert_eq!(f.run_as_nobody(id, &line, &[]).await, "listed\n");
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_shm_is_private_and_removed_with_its_task() {
    let mut f = Fixture::new().await;
    let name = format!("mezzo-test-{}", std::process::id());
    let line = format!("ls /dev/shm; echo left >/dev/shm/{name} && cat /dev/shm/{name}");
    for id in ["c1", "c2"] {
        assert_eq!(f.run_as_nobody(id, &line, &[]).await, "left\n");
        assert!(!Path::new("/dev/shm").join(&name).exists());
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn task_sees_only_its_own_terminals() {
    let mut f = Fixture::new().await;
    let open_terminal = |last_statement: &str| {
        format!(
            r#"/usr/bin/python3 -u -c 'import os, signal
print(os.ttyname(os.openpty()[1]), *sorted(os.listdir("/dev/pts"))); {last_statement}'"#
        )
    };

    f.containers.launch(as_nobody(spec("victim", &open_terminal("signal.pause()"))));
    f.expect_started().await;
    f.wait_until("the victim has a terminal", |f| f.output("victim", "stdout").ends_with('\n'))
        .await;

    assert_eq!(f.run_as_nobody("c1", &open_terminal("pass"), &[]).await, "/dev/pts/0 0 ptmx\n");

    f.containers.destroy(&"victim".into());
    f.expect_exited().await;
    f.expect_destroyed("victim").await;
    f.finish().await;
}

/// A set-uid root program must not make a task root, unless `allow_privilege_escalation` is set.
/// The test runs a set-uid copy of `id` to see which user it runs as.
#[tokio::test(flavor = "multi_thread")]
async fn set_uid_program_runs_as_the_task() {
    for (allow_privilege_escalation, uid) in [(false, "65534"), (true, "0")] {
        let options = IsolationOptions { allow_privilege_escalation, ..Default::default() };
        let mut f = Fixture::with_options(options).await;
        let mode = PermissionsExt::from_mode;
        fs::set_permissions(f.temp_dir.path(), mode(0o755)).expect("mode");
        let program = f.temp_dir.path().join("id-as-root");
        fs::copy("/usr/bin/id", &program).expect("copied");
        fs::set_permissions(&program, mode(0o4755)).expect("mode");

        let id_command = format!("{} -u", program.display());
        let mut task = spec("c1", &format!("{id_command}; exec sleep 1000"));
        task.user = "nobody".to_owned();
        f.containers.launch(super::checks::with_command_check(task));
        f.expect_started().await;
        f.wait_until("it has tried", |f| f.output("c1", "stdout").ends_with('\n')).await;
        assert_eq!(f.output("c1", "stdout").trim(), uid);

        let check = format!("test $({id_command}) = {uid}");
        assert_eq!(f.check("c1", &check).await, CheckOutcome::Exited(0));

        // Kill the launcher, so that the check runs through a new launcher that does not know how
        // the task was started.
        f.kill_launcher().await;
        assert_eq!(f.check("c1", &check).await, CheckOutcome::Exited(0));

        f.containers.destroy(&"c1".into());
        f.expect_exited().await;
        f.expect_destroyed("c1").await;
        f.finish().await;
    }
}
