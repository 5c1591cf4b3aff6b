//! Port and device enforcement, also while the agent is stopped, dead or restarting.

use std::os::unix::fs::{FileTypeExt, lchown, symlink};
use std::path::Path;

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Daemon, Options};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::framework::{Probe, task};

/// Start of the Python test scripts. It moves the process into a new cgroup two levels below the
/// task's cgroup v2, and defines helpers that report the result of `bind`.
const PYTHON_PRELUDE: &str = "
import errno, os, socket, sys, time
own = [line[3:].strip() for line in open('/proc/self/cgroup') if line.startswith('0::')][0]
tree = '/sys/fs/cgroup/unified'
deep = (tree if os.path.isdir(tree) else '/sys/fs/cgroup') + own + '/deep/deeper'
os.makedirs(deep)
with open(deep + '/cgroup.procs', 'w') as procs: procs.write('0')
def bind(family, kind, port):
    with socket.socket(family, kind) as s:
        try: s.bind(('', port)); return 'ok'
        except OSError as e: return errno.errorcode[e.errno]
FAMILIES, KINDS = (socket.AF_INET, socket.AF_INET6), (socket.SOCK_STREAM, socket.SOCK_DGRAM)
def binds(port): return {bind(f, k, port) for f in FAMILIES for k in KINDS}
";

fn python(program: &str) -> [String; 3] {
    ["python3".to_owned(), "-c".to_owned(), format!("{PYTHON_PRELUDE}{program}")]
}

/// Agent flag that leaves out the `confinement` isolator, which would prevent the tasks of these
/// tests from creating cgroups.
const ISOLATION: &str = "--isolation=cpu,memory,pids,namespaces,ports,devices";

fn enforcing(extra_flags: &[&str]) -> Options {
    let base_flags = ["--ports-policy=enforce", ISOLATION];
    let flags = base_flags.iter().chain(extra_flags);
    Options { agent_flags: flags.map(|flag| (*flag).to_owned()).collect(), ..Options::default() }
}

#[tokio::test]
async fn only_owning_task_can_bind_port() {
    let mut cluster = Cluster::start(enforcing(&[])).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let file = cluster.directory().join("port");
    let owner = format!(
        "port = int(os.environ['PORT0'])\n\
         assert binds(port) == {{'ok'}}, binds(port)\n\
         assert binds(0) == {{'EPERM'}}, binds(0)\n\
         s = socket.socket(); s.bind(('', port)); s.listen()\n\
         s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)\n\
         open('{0}.new', 'w').write(str(port)); os.rename('{0}.new', '{0}')\n\
         time.sleep(1000)\n",
        file.display()
    );
    let thief = format!(
        "while not os.path.exists('{0}'): time.sleep(0.01)\n\
         port = int(open('{0}').read())\n\
         mine = int(os.environ['PORT0'])\n\
         assert mine != port and binds(mine) == {{'ok'}}, binds(mine)\n\
         assert binds(port) == {{'EPERM'}}, binds(port)\n",
        file.display()
    );

    probe.launch(task("owner").ports(1).argv(python(&owner)));
    let status = probe.run(task("thief").ports(1).argv(python(&thief))).await;
    let logs = cluster.mezzo(&["logs", "--stderr", "thief"]).expect("mezzo should run");
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?} {logs:?}");

    let violations_logged = |times: usize| {
        move |cluster: &Cluster| {
            let count = cluster.count_log_lines(
                Daemon::Agent,
                "a task tried to use a port that it was not allocated",
            );
            (count >= times).then_some(())
        }
    };
    // Expect four denied binds in the agent's log: TCP and UDP, each over IPv4 and IPv6.
    cluster
        .wait("four refused binds to be logged", violations_logged(4))
        .expect("the wait should succeed");
    assert_eq!(probe.terminal_status("owner"), None);

    // Outside the offered ports, the default policy only counts and logs violations, because Mesos
    // workloads bind arbitrary ports.
    let unconfined = Options { agent_flags: vec![ISOLATION.to_owned()], ..Options::default() };
    let mut cluster = Cluster::start(unconfined).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let any = task("any").argv(python("assert binds(0) == {'ok'}, binds(0)\n"));
    assert_eq!(probe.run(any).await.state(), TaskState::TaskFinished);
    cluster
        .wait("the port violation to be logged", violations_logged(1))
        .expect("the wait should succeed");
}

/// A task tries in a loop to bind a port that it was not allocated. Every attempt must fail, even
/// while the agent is stopped, dead or recovering.
#[tokio::test]
async fn port_enforcement_continues_without_agent() {
    let mut cluster = Cluster::start(enforcing(&[])).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let attempts = cluster.directory().join("attempts");
    let prober = format!(
        "n = 0\n\
         while True:\n\
         \x20   result = bind(socket.AF_INET, socket.SOCK_STREAM, 31999)\n\
         \x20   assert result == 'EPERM', result\n\
         \x20   n += 1\n\
         \x20   if n % 100 == 0: open('{0}.new', 'w').write(str(n)); os.rename('{0}.new', '{0}')\n",
        attempts.display()
    );
    probe.launch(task("prober").cpus(0.5).argv(python(&prober)));
    probe.until_running("prober").await;

    let count = move |_: &Cluster| -> u64 {
        std::fs::read_to_string(&attempts).ok().and_then(|n| n.parse().ok()).unwrap_or_default()
    };
    let wait_for_attempts = |cluster: &mut Cluster| {
        let before = count(cluster);
        let has_more_attempts = |cluster: &Cluster| (count(cluster) > before + 1000).then_some(());
        cluster
            .wait("a thousand bind attempts", has_more_attempts)
            .expect("every attempt should be refused");
    };
    wait_for_attempts(&mut cluster);

    cluster.signal_agent(Signal::SIGSTOP).expect("the signal should be sent");
    wait_for_attempts(&mut cluster);
    cluster.signal_agent(Signal::SIGCONT).expect("the signal should be sent");

    for _ in 0..3 {
        cluster.kill_agent().expect("the agent should be killed");
        wait_for_attempts(&mut cluster);
        cluster.start_agent().expect("the agent should restart");
        wait_for_attempts(&mut cluster);
    }

    // Restart the agent with `--ports-policy=observe`, which allows the bind. The task `prober`
    // expects every bind to be denied, so it then fails.
    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    wait_for_attempts(&mut cluster);
    cluster.options().agent_flags = vec!["--ports-policy=observe".to_owned()];
    cluster.start_agent().expect("the agent should restart");

    let status = probe.until_ended("prober").await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    let logs = cluster.mezzo(&["logs", "--stderr", "prober"]).expect("mezzo should run");
    let logs = String::from_utf8_lossy(&logs.stdout).into_owned();
    assert!(logs.contains("AssertionError: ok"), "{logs}");

    cluster
        .wait("the task to be removed from the eBPF map", |cluster| {
            (cluster.ebpf_container_count() == 0).then_some(())
        })
        .expect("the wait should succeed");
}

/// Creates a character device node, and checks that opening it outside a task does not fail with
/// EPERM. The device itself need not exist on this machine.
fn create_device_node(path: &Path, minor: u64) {
    let mode = Mode::from_bits_truncate(0o666);
    mknod(path, SFlag::S_IFCHR, mode, makedev(10, minor)).expect("mknod should succeed");
    assert!(path.metadata().expect("the path should exist").file_type().is_char_device());
    let open_errno = std::fs::File::open(path).err().and_then(|error| error.raw_os_error());
    assert_ne!(
        open_errno,
        Some(Errno::EPERM as i32),
        "the test process itself should be allowed to open the device"
    );
}

#[tokio::test]
async fn task_opens_only_default_and_allowed_devices() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let [allowed, other] = ["allowed", "other"].map(|name| cluster.directory().join(name));
    create_device_node(&allowed, 1);
    create_device_node(&other, 2);
    let allow_flag = format!("--allowed-devices={}:r", allowed.display());
    cluster.options().agent_flags = vec![allow_flag, ISOLATION.to_owned()];
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let mut probe = Probe::connect(&cluster).await;

    let program = format!(
        "def attempt(path, mode):\n\
         \x20   try: os.close(os.open(path, mode)); return 'ok'\n\
         \x20   except OSError as e: return errno.errorcode[e.errno]\n\
         def mknod(major, minor):\n\
         \x20   try: os.mknod('node', 0o20666, os.makedev(major, minor)); os.unlink('node'); return 'ok'\n\
         \x20   except OSError as e: return errno.errorcode[e.errno]\n\
         for name in 'null', 'zero', 'full', 'random', 'urandom', 'ptmx':\n\
         \x20   result = attempt('/dev/' + name, os.O_RDWR)\n\
         \x20   assert result == 'ok', (name, result)\n\
         assert attempt('{0}', os.O_RDONLY) != 'EPERM'\n\
         assert attempt('{0}', os.O_RDWR) == 'EPERM'\n\
         assert attempt('{1}', os.O_RDONLY) == 'EPERM'\n\
         assert mknod(1, 3) == 'ok' and mknod(10, 1) == 'EPERM'\n",
        allowed.display(),
        other.display()
    );
    let status = probe.run(task("opens").argv(python(&program))).await;
    let logs = cluster.mezzo(&["logs", "--stderr", "opens"]).expect("mezzo should run");
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?} {logs:?}");

    let denials_logged = |cluster: &Cluster| {
        (cluster.count_log_lines(Daemon::Agent, "a task was denied access to a device") >= 2)
            .then_some(())
    };
    cluster
        .wait("the refused devices to be logged", denials_logged)
        .expect("the wait should succeed");
}

#[tokio::test]
async fn link_of_another_user_in_bpffs_does_not_disable_ebpf() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let bpffs = cluster.directory().join("shared-bpffs");
    std::fs::create_dir(&bpffs).expect("the mount point should be created");
    mount(Some("bpf"), &bpffs, Some("bpf"), MsFlags::empty(), Some("mode=1777"))
        .expect("the bpffs should be mounted");
    symlink(cluster.directory(), bpffs.join("mezzo")).expect("the link should be created");
    lchown(bpffs.join("mezzo"), Some(65_534), None).expect("the owner should change");

    cluster.kill_agent().expect("the agent should be killed");
    cluster.options().agent_flags = vec![format!("--bpffs={}", bpffs.display())];
    cluster.start_agent().expect("the agent should restart");
    // A task starts only after the agent has tried to load its eBPF programs.
    probe.run_on_new_offers("runs", "true").await;
    let metrics = cluster.get(cluster.agent_address(), "/metrics").expect("GET should succeed");
    umount2(&bpffs, MntFlags::MNT_DETACH).expect("the bpffs should be unmounted");
    assert!(metrics.contains(r#"mezzo_ebpf_feature{feature="ports"} 1"#), "{}", cluster.logs());
}

/// If eBPF is unavailable, the agent logs the reason and still runs tasks. With
/// `--ports-policy=enforce`, which needs eBPF, it refuses to start.
#[tokio::test]
async fn agent_without_ebpf_runs_tasks_but_rejects_enforce_policy() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("stays").shell("sleep 1000"));
    probe.until_running("stays").await;
    assert_eq!(cluster.ebpf_container_count(), 1);

    // Make eBPF unavailable: this directory is not a bpffs, and the agent mounts a bpffs only on an
    // empty directory.
    let bpffs = format!("--bpffs={}", cluster.directory().display());
    let restart = |cluster: &mut Cluster, flags: &[&str]| {
        cluster.kill_agent().expect("the agent should be killed");
        cluster.options().agent_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        cluster.start_agent()
    };

    restart(&mut cluster, &[&bpffs]).expect("the agent should restart");
    let status = probe.run_on_new_offers("runs", "true").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
    let warnings = cluster.count_log_lines(Daemon::Agent, "accounting and enforcement are off");
    assert_eq!(warnings, 1, "{}", cluster.logs());
    assert_ne!(cluster.count_log_lines(Daemon::Agent, "is not in a bpffs; mount one"), 0);
    let metrics = cluster.get(cluster.agent_address(), "/metrics").expect("GET should succeed");
    assert!(metrics.contains(r#"mezzo_ebpf_feature{feature="ports"} 0"#), "{metrics}");

    for no_ebpf_flag in [&bpffs, "--ebpf=off"] {
        // The agent must exit with an error. If it exits early, `restart` itself fails; otherwise
        // wait for the exit.
        if restart(&mut cluster, &[no_ebpf_flag, "--ports-policy=enforce"]).is_ok() {
            assert!(!cluster.wait_for_agent_exit().expect("the agent should exit").success());
        }
        let logs = cluster.logs();
        assert!(logs.contains("--ports-policy=enforce is not available on this machine"), "{logs}");

        cluster.options().agent_flags = Vec::new();
        cluster.start_agent().expect("the agent should restart");
    }

    // After a restart with `--ebpf=off`, running tasks keep their restrictions. The eBPF programs
    // that the previous agent process loaded are removed only once no task runs.
    cluster
        .wait("accounts", |cluster| (cluster.ebpf_container_count() == 1).then_some(()))
        .expect("the wait should succeed");
    restart(&mut cluster, &["--ebpf=off"]).expect("the agent should restart");
    assert_eq!(cluster.ebpf_container_count(), 1);

    let killed = cluster.mezzo(&["kill", "stays"]).expect("mezzo should run");
    assert!(killed.status.success(), "{killed:?}");
    probe.until_ended("stays").await;
    let gone = |cluster: &Cluster| cluster.container_cgroups().is_empty().then_some(());
    cluster.wait("the task's cgroups to be removed", gone).expect("the wait should succeed");
    restart(&mut cluster, &["--ebpf=off"]).expect("the agent should restart");
    assert_eq!(cluster.ebpf_container_count(), 0);
}
