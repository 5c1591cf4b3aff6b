//! Checks that neither root inside an image nor a malicious image can reach the host.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use mezzo_agent_container::HOST_ID_OF_ROOT;
use mezzo_tests_harness::Options;

use super::{Fixture, assert_failed};

/// Shell script that tries to reach the host from inside a container, and prints each attempt that
/// succeeds. `$WORK` is the agent's work directory.
const ATTEMPTS: &str = r#"
cd $MESOS_SANDBOX
try() { if (eval "$1") >/dev/null 2>&1; then echo "$1"; fi; }
try 'ls $WORK'
try 'ls /proc/1/root/ /proc/1/cwd/'
try 'cat /proc/1/environ'
try 'ls -L /proc/1/fd/1'
try 'ls -d /proc/self/fd/[4-9]/..'
try 'mknod disk b 254 0'
try 'echo x >/proc/sys/kernel/domainname'
try 'echo h >/proc/sysrq-trigger'
try 'echo some 1 2000000 >/proc/pressure/cpu'
try 'mount -o remount,rw /sys'
try 'mount -t tmpfs none /tmp'
try 'umount /etc/hosts'
try 'echo >>/etc/hosts'
for procs in /sys/fs/cgroup/cgroup.procs /sys/fs/cgroup/*/cgroup.procs; do try "echo 0 >$procs"; done
try 'ls /sys/fs/bpf/*'
try 'ip link set lo mtu 65535'
try 'head -c 1 /proc/kcore'
"#;

#[test]
fn root_in_image_has_no_host_privileges() {
    let fixture = Fixture::start(&[]);
    let work_variable = format!("WORK={}", fixture.cluster.agent_work_dir().display());
    let unconfined_flags =
        ["--docker-option=cap-add=ALL", "--docker-option=security-opt=seccomp=unconfined"];
    for extra_flags in [&[][..], &unconfined_flags] {
        assert_eq!(
            fixture.shell(&[&["--env", &work_variable], extra_flags].concat(), ATTEMPTS),
            "",
            "{extra_flags:?}"
        );
    }

    let status_script = "grep -E '^(Seccomp|NoNewPrivs):' /proc/self/status | xargs";
    assert_eq!(fixture.shell(&["--user", "app"], status_script), "NoNewPrivs: 1 Seccomp: 2");

    fixture.shell(
        &["--name", "setuid"],
        "cd $MESOS_SANDBOX; cp /bin/busybox shell; chmod 4755 shell; chmod 777 .",
    );
    let sandboxes = fixture.cluster.sandboxes();
    let shell = sandboxes.iter().find_map(|sandbox| sandbox.join("shell").metadata().ok());
    assert_eq!(shell.expect("the file should exist").uid(), HOST_ID_OF_ROOT);

    let hog = fixture.try_shell(&["--mem", "32"], "tail /dev/zero");
    assert_failed(&hog, "out of memory");

    assert_failed(
        &fixture.cluster.mezzo(&["run", "--", "true"]).expect("mezzo should run"),
        "--root-submissions",
    );
    fixture.assert_refused(&["--docker-option=privileged"], "--root-submissions");
    fixture.assert_refused(&["--docker-option=pid=host"], "--root-submissions");
}

#[test]
fn links_in_an_image_do_not_lead_to_the_host() {
    let fixture = Fixture::start(&[]);
    let outside = tempfile::tempdir().expect("a temporary directory should be created");
    let path = outside.path().display();
    let script = format!(
        "ln -s {path}/hosts etc/hosts; ln -s {path} proc; ln -s {path} dev; ln -s {path} mnt
         mkdir -p .{path}; ln -s ../../../../..{path} out; for n in $(seq 3 20); do ln -s /proc/self/fd/$n fd$n; done"
    );
    let image =
        fixture.registry.push_busybox("links", &script, &[]).expect("the image should be pushed");
    let run = |flags: &[&str], script| {
        fixture
            .cluster
            .mezzo(&[&["run", "--image", &image], flags, &["--", "sh", "-ec", script]].concat())
            .expect("mezzo should run")
    };

    let flags = ["--volume=./own:/out/volume", "--docker-option=workdir=/out/work"];
    let inside =
        run(&flags, "touch here ../volume/here; test -c /dev/null -a -d /proc/1; cat /etc/hosts");
    assert_eq!(
        super::succeeded(&inside),
        std::fs::read_to_string("/etc/hosts").expect("the file should be readable").trim_end()
    );
    assert_eq!(
        std::fs::read_dir(outside.path()).expect("the directory should be readable").count(),
        0
    );

    // In CVE-2024-21626, a host directory that the runtime held open could become the container's
    // working directory.
    for number in 3..=20 {
        let directory = format!("--docker-option=workdir=/fd{number}");
        assert_failed(&run(&[&directory], "true"), "cannot enter the working directory");
    }
}

#[test]
fn privileged_container_needs_consent_of_master_and_agent() {
    let mut fixture = Fixture::start_with(Options::default(), &[]);
    fixture.assert_refused(&["--docker-option=privileged"], "--allow-privileged");
    assert_eq!(fixture.registry.downloads().1, 0);
    fixture.assert_refused(&["--docker-option=pid=host"], "--allow-privileged");

    fixture.cluster.kill_agent().expect("the agent should be killed");
    fixture.cluster.set_agent_flags(&["--allow-privileged", "--allowed-host-paths=/:ro"]);
    fixture.cluster.start_agent().expect("the agent should start");
    let script = "mount -t tmpfs none /tmp; head -c 0 /dev/loop-control; xargs </proc/self/uid_map";
    assert_eq!(fixture.shell(&["--docker-option=privileged"], script), "0 0 4294967295");

    let root = "--volume=/:/host:ro";
    fixture.assert_refused(&[root], "only a privileged container");
    fixture.shell(&["--docker-option=privileged", root], "test -f /host/etc/passwd");

    let agent = fixture.cluster.agent_pid().expect("the agent should be running");
    let script = format!(
        "cat /proc/{agent}/comm; ! ls /proc/{agent}/root/ 2>/dev/null && readlink /proc/self/ns/ipc"
    );
    let ipc = std::fs::read_link("/proc/self/ns/ipc").expect("the link should be readable");
    let shared = fixture.shell(&["--docker-option=pid=host", "--docker-option=ipc=host"], &script);
    assert_eq!(shared, format!("mezzo\n{}", ipc.display()));
}

#[test]
fn sandbox_is_open_to_the_users_of_the_image_but_not_of_the_host() {
    let fixture = Fixture::start(&[]);
    assert_eq!(fixture.shell(&[], "cd $MESOS_SANDBOX; su app -c ls"), "stderr\nstdout");
    let stdout = fixture.cluster.sandboxes().pop().expect("a sandbox should exist").join("stdout");
    let output =
        Command::new("cat").arg(stdout).uid(65534).gid(65534).output().expect("cat should run");
    assert_failed(&output, "Permission denied");
}

/// Root must not own a container's user namespace. The kernel charges queued signals, inotify
/// instances and similar objects to the namespace's owner, so a task could use up root's limits.
#[test]
fn user_namespace_does_not_belong_to_root() {
    let fixture = Fixture::start(&[]);
    fixture.shell(&["--detach"], "sleep 1000");
    let init = fixture.cluster.inits().pop().expect("a container should exist").pid;
    // NS_GET_OWNER_UID, from ioctl_ns(2).
    let script = "import fcntl, sys; print(int.from_bytes(fcntl.ioctl(open(sys.argv[1]), 0xb704, bytes(4)), sys.byteorder))";
    let owner =
        Command::new("python3").args(["-c", script, &format!("/proc/{init}/ns/user")]).output();
    let owner: u32 = super::succeeded(&owner.expect("Python should run"))
        .parse()
        .expect("the text should be a number");
    assert!(owner > HOST_ID_OF_ROOT, "{owner}");
}
