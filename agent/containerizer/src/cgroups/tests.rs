//! Tests on fixtures and on the real kernel. The kernel tests need root, and fail without it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use super::*;
use crate::test_process::TestProcess;

const HYBRID_MOUNTS: &str = "\
23 1 254:0 / / rw,relatime - ext4 /dev/root rw
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct
33 31 0:29 / /mnt/again rw,relatime - cgroup cgroup rw,cpu,cpuacct
35 31 0:32 / /sys/fs/cgroup/mem\\040ory rw,relatime - cgroup cgroup rw,memory
37 31 0:34 / /sys/fs/cgroup/freezer rw,relatime - cgroup cgroup rw,freezer
39 31 0:36 / /sys/fs/cgroup/pids rw,relatime - cgroup cgroup rw,pids
40 31 0:37 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd
41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";

fn parse_mounts(mounts: &str, proc_cgroup: &str, controllers: &'static str) -> CgroupMounts {
    CgroupMounts::parse(mounts.as_bytes(), proc_cgroup, |path| {
        assert!(path.ends_with("cgroup.controllers"), "{path:?}");
        Ok(controllers.to_owned())
    })
    .expect("facts")
}

#[test]
fn detects_hybrid_cgroup_layout() {
    let cgroup_mounts =
        parse_mounts(HYBRID_MOUNTS, "8:pids:/a\n2:cpu,cpuacct:/b\n0::/u\n", "hugetlb\n");
    assert_eq!(cgroup_mounts.layout(), Layout::Hybrid);

    let cpu = cgroup_mounts.hierarchy_of(Controller::Cpu).expect("cpu");
    assert_eq!(cpu.mount_point, Path::new("/sys/fs/cgroup/cpu,cpuacct"));
    assert_eq!(cgroup_mounts.hierarchy_of(Controller::Cpuacct), Some(cpu));
    assert_eq!(cpu.own_path, "/b");

    let memory = cgroup_mounts.hierarchy_of(Controller::Memory).expect("memory");
    assert_eq!(memory.mount_point, Path::new("/sys/fs/cgroup/mem ory"));

    let unified = cgroup_mounts.unified().expect("v2");
    assert_eq!(unified.mount_point, Path::new("/sys/fs/cgroup/unified"));
    assert_eq!(unified.own_path, "/u");
    assert_eq!(cgroup_mounts.hierarchies.len(), 4);
}

#[test]
fn detects_unified_layout_and_missing_cgroups() {
    let mounts = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    let cgroup_mounts = parse_mounts(mounts, "0::/user.slice\n", "cpuset cpu io memory pids\n");
    assert_eq!(cgroup_mounts.layout(), Layout::Unified);
    let v2 = cgroup_mounts.hierarchy_of(Controller::Pids).expect("pids");
    assert_eq!((v2.version, v2.own_path.as_str()), (Version::V2, "/user.slice"));
    let without_cgroups =
        CgroupMounts::parse(b"23 1 254:0 / / rw - ext4 /dev/root rw\n", "", |_| Ok(String::new()));
    assert!(matches!(without_cgroups, Err(DetectError::NotMounted)));
}

#[test]
fn cpu_limits_match_mesos() {
    let limits = |request, limit| CpuLimits::from_millis(request, limit);
    let quota = |quota_us| Some(CpuQuota { quota_us, period_us: 100_000 });
    assert_eq!(limits(1_000, Some(1_000)), CpuLimits { shares: 1024, quota: quota(100_000) });
    assert_eq!(limits(100, Some(100)), CpuLimits { shares: 102, quota: quota(10_000) });
    assert_eq!(limits(1, Some(1)), CpuLimits { shares: 2, quota: quota(1_000) });
    assert_eq!(limits(2_500, None), CpuLimits { shares: 2560, quota: None });
    assert_eq!(weight_of_shares(2), 1);
    assert_eq!(weight_of_shares(1024), 39);
    assert_eq!(weight_of_shares(262_144), 10_000);
    assert_eq!(weight_of_shares(0), 1);
}

#[test]
fn writes_v2_limits_to_control_files() {
    let dir = tempfile::tempdir().expect("tempdir");
    let content = |file: &str| fs::read_to_string(dir.path().join(file)).expect("read");
    for file in ["cpu.weight", "memory.swap.max", "memory.max", "memory.low"] {
        fs::write(dir.path().join(file), "").expect("write");
    }
    fs::write(dir.path().join("cpu.max"), "max 100000\n").expect("write");

    limits::set_cpu(dir.path(), Version::V2, &CpuLimits::from_millis(1_000, Some(500)))
        .expect("cpu limits");
    assert_eq!((content("cpu.weight"), content("cpu.max")), ("39".into(), "50000 100000".into()));

    let bytes = 64 << 20;
    limits::set_memory(
        dir.path(),
        Version::V2,
        &MemoryLimits { soft_bytes: bytes, hard_bytes: Some(bytes) },
    )
    .expect("memory limits");
    assert_eq!(
        (content("memory.max"), content("memory.swap.max")),
        (bytes.to_string(), "0".into())
    );

    limits::set_pids(dir.path(), Version::V2, None).expect("pids limit");
    assert_eq!(content("pids.max"), "max");
}

#[test]
fn one_listing_verifies_a_batch_of_processes() {
    let own_pid = i32::try_from(std::process::id()).expect("pid");
    let pidfds =
        super::container::open_members(&[1, own_pid], || Ok(vec![own_pid])).expect("listed");
    assert_eq!(pidfds.len(), 1, "process 1 is not in the cgroup");
}

#[test]
fn finds_oom_victim_by_cgroup_name() {
    let record = "6,1202,77,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0,\
                  oom_memcg=/mezzo/c-1,task_memcg=/mezzo/c-1,task=a,pid=7 b,pid=4711,uid=0\n";
    let victim = kernel_log::parse(record, "c-1").expect("victim");
    assert_eq!(victim, OomVictim { pid: 4711, name: "a,pid=7 b".into() });
    assert_eq!(kernel_log::parse(record, "c"), None);
    assert_eq!(kernel_log::parse("6,1,2,-;oom-killer off", "c-1"), None);
}

/// A private cgroup root on the real kernel, removed on drop.
struct Root {
    cgroups: Cgroups,
    name: String,
    cgroup_mounts: CgroupMounts,
}

const ALL: [Controller; 3] = [Controller::Cpu, Controller::Memory, Controller::Pids];

impl Root {
    fn new() -> Self {
        Self::with_mounts(CgroupMounts::probe().expect("this machine has cgroups"))
    }

    /// Simulates a machine without the v2 tree. Returns `None` on v2-only machines.
    fn legacy() -> Option<Self> {
        let mut cgroup_mounts = CgroupMounts::probe().expect("this machine has cgroups");
        cgroup_mounts.hierarchies.retain(|hierarchy| hierarchy.version == Version::V1);
        (!cgroup_mounts.hierarchies.is_empty()).then(|| Self::with_mounts(cgroup_mounts))
    }

    fn with_mounts(cgroup_mounts: CgroupMounts) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("mezzo-test-{}-cgroups-{number}/root", std::process::id());
        let cgroups =
            Cgroups::open(&cgroup_mounts, &name, &ALL).expect("root and cgroups are writable");
        Root { cgroups, name, cgroup_mounts }
    }

    fn create_limited(&self, id: &str) -> ContainerCgroup {
        let group = self.cgroups.create(id).expect("create");
        let bytes = 32 << 20;
        group.set_cpu(&CpuLimits::from_millis(1_000, Some(1_000))).expect("cpu");
        group
            .set_memory(&MemoryLimits { soft_bytes: bytes, hard_bytes: Some(bytes) })
            .expect("memory");
        group.set_pids(Some(64)).expect("pids");
        group
    }

    fn directories(&self) -> Vec<PathBuf> {
        self.cgroup_mounts.hierarchies.iter().map(|h| h.mount_point.join(&self.name)).collect()
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        self.cgroups.remove_unused();
        for dir in self.directories() {
            if let Some(parent) = dir.parent() {
                let _ = fs::remove_dir(parent); // Fails while another root still uses the parent.
            }
        }
    }
}

/// Starts a shell script that joins the cgroup before it runs `script`.
fn spawn_in_cgroup(group: &ContainerCgroup, script: &str) -> TestProcess {
    let join_commands: String = group
        .directories()
        .map(|dir| format!("echo 0 > {}/cgroup.procs || exit 99\n", dir.display()))
        .collect();
    TestProcess::spawn(Command::new("/bin/sh").arg("-c").arg(format!("{join_commands}{script}")))
}

#[tokio::test]
async fn a_tree_of_processes_is_killed_and_nothing_is_left() {
    check_kill(Root::new()).await;
    // Repeat the test with cgroup v1 only, which has neither `cgroup.kill` nor `cgroup.events`.
    if let Some(root) = Root::legacy() {
        check_kill(root).await;
    }
}

async fn check_kill(root: Root) {
    let group = root.create_limited("tree");
    let mut child = spawn_in_cgroup(
        &group,
        "for i in 1 2 3; do (setsid sleep 1000 & sleep 1000) & done; echo up; wait",
    );
    assert_eq!(child.first_line(), "up\n");
    assert!(group.populated().expect("populated"));
    assert_eq!(root.cgroups.list().expect("list"), ["tree"]);
    assert!(!group.wait_empty(Duration::from_millis(1)).await.expect("wait"));
    let error = root.cgroups.create("tree").expect_err("a duplicate name should fail");
    assert!(matches!(error, CgroupError::NotFresh { .. }), "{error}");

    group.destroy().await.expect("destroy");
    child.wait();
    assert_eq!(root.cgroups.list().expect("list"), [""; 0]);
    assert!(root.cgroups.find("tree").expect("find").is_none());
    group.destroy().await.expect("a second destroy should succeed");
}

#[tokio::test]
async fn destroy_empties_and_removes_child_cgroups() {
    let root = Root::new();
    let group = root.create_limited("outer");
    let mut child = spawn_in_cgroup(&group, "echo up; exec sleep 1000");
    assert_eq!(child.first_line(), "up\n");
    let pid = child.pid();
    assert_eq!(group.pids().expect("pids"), [pid]);
    for dir in group.directories() {
        fs::create_dir_all(dir.join("a/b")).expect("mkdir");
        fs::write(dir.join("a/b/cgroup.procs"), pid.to_string()).expect("move");
    }
    assert_eq!(group.pids().expect("pids"), [pid]);

    group.destroy().await.expect("destroy");
    child.wait();
    assert!(root.cgroups.find("outer").expect("find").is_none());
}

#[tokio::test]
async fn enforces_cpu_quota() {
    let root = Root::new();
    let group = root.cgroups.create("quota").expect("create");
    group.set_cpu(&CpuLimits::from_millis(200, Some(200))).expect("cpu");
    let mut child = spawn_in_cgroup(&group, "echo up; while :; do :; done");
    assert_eq!(child.first_line(), "up\n");

    // Measure time in elapsed CPU quota periods instead of wall-clock time, so that the result does
    // not depend on the machine's load.
    let cpu = || group.usage().expect("usage").cpu.expect("usage should be counted");
    let begin = cpu();
    let deadline = Instant::now() + Duration::from_secs(60);
    let end = loop {
        let now = cpu();
        // On a busy machine the process may get too little CPU time to be throttled in the first
        // periods.
        let throttled = now.throttled_periods > begin.throttled_periods;
        if (now.periods >= begin.periods + 15 && throttled) || Instant::now() > deadline {
            break now;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    group.destroy().await.expect("destroy");
    child.wait();

    let periods = end.periods - begin.periods;
    assert!(periods >= 15, "the window count did not move: {begin:?} {end:?}");
    assert!(end.throttled_periods > begin.throttled_periods, "{end:?}");
    let share = (end.total_ns - begin.total_ns) as f64 / (periods as f64 * 100e6);
    assert!(share < 0.26, "20 % allowed, {share:.3} used");
}

#[tokio::test]
async fn oom_kill_is_reported_with_memory_statistics() {
    let root = Root::new();
    let group = root.create_limited("hog");
    let mut watch = group.watch_oom().expect("watch");
    let result = tokio::time::timeout(Duration::from_millis(10), watch.next()).await;
    assert!(result.is_err(), "no kill yet: {result:?}");

    // A child process exhausts the memory, so the container's first process survives the kill.
    let mut child =
        spawn_in_cgroup(&group, "tail -c 200M /dev/zero | tail -c 200M; echo survived; sleep 1000");
    let kills = tokio::time::timeout(Duration::from_secs(60), watch.next())
        .await
        .expect("the wait should not time out")
        .expect("watch");
    assert!(kills >= 1);
    assert_eq!(child.first_line(), "survived\n");

    let report = group.oom_report().expect("report");
    assert_eq!(report.limit_bytes, Some(32 << 20));
    assert!(report.peak_bytes > 30 << 20 && report.peak_bytes <= 32 << 20, "{report:?}");
    assert!(report.kills >= 1);
    let text = report.to_string();
    assert!(text.starts_with("Memory limit exceeded: Requested: 32MB Maximum Used: "), "{text}");
    assert!(text.contains("MEMORY STATISTICS"), "{text}");
    if let Some(victim) = report.victim {
        assert_eq!(victim.name, "tail");
    }

    group.destroy().await.expect("destroy");
    child.wait();
    assert!(watch.next().await.is_err(), "the watch should end with its cgroup");
}

#[tokio::test]
async fn enforces_pids_limit() {
    let root = Root::new();
    let group = root.cgroups.create("pids").expect("create");
    group.set_pids(Some(5)).expect("pids");
    let mut child = spawn_in_cgroup(
        &group,
        "n=0; while [ $n -lt 50 ]; do sleep 1000 & n=$((n+1)); done 2>/dev/null; echo not reached",
    );

    // The shell exits when the process limit makes a fork fail. The `sleep` processes that it has
    // started keep running.
    child.wait();
    let usage = group.usage().expect("usage");
    assert!(usage.pids.is_some_and(|pids| (1..=5).contains(&pids)), "{usage:?}");
    group.destroy().await.expect("destroy");
}

/// Regression test: eight containers, each within its default process limit, together used up all
/// process ids of a machine.
#[test]
fn total_pids_limit_is_below_the_kernel_limit() {
    assert_eq!(limits::total_pids_limit(32_768, 192_690), 28_672);
    assert_eq!(limits::total_pids_limit(4_194_304, 8_000), 7_000, "a small machine");
    let root = Root::new();
    let pids = root.cgroup_mounts.hierarchy_of(Controller::Pids).expect("a pids hierarchy");
    let limit = fs::read_to_string(pids.mount_point.join(&root.name).join("pids.max"));
    let limit: u64 = limit.expect("reads").trim().parse().expect("a number");
    let pid_max = fs::read_to_string("/proc/sys/kernel/pid_max").expect("reads");
    assert!(limit < pid_max.trim().parse().expect("a number"), "{limit} of {pid_max}");
}

/// A Python program that connects to itself and sends up to 400 MB without ever reading the data.
const FILL_TCP_BUFFERS: &str = "
import socket
listener = socket.create_server(('127.0.0.1', 0))
kept = []
for _ in range(200):
    sender = socket.create_connection(listener.getsockname())
    reader, _ = listener.accept()
    sender.setblocking(False)
    kept += [sender, reader]
    try:
        for _ in range(32): sender.send(bytes(65536))
    except BlockingIOError: pass
print('sent', flush=True)
input()
";

/// Regression test: a container limited to 32 MB held hundreds of megabytes of kernel memory in TCP
/// buffers.
#[tokio::test]
async fn limits_the_buffers_of_tcp_sockets() {
    let root = Root::new();
    let group = root.create_limited("tcp");
    let mut child = spawn_in_cgroup(
        &group,
        &format!("exec 2>&1; sleep 1000 | python3 -c \"{FILL_TCP_BUFFERS}\""),
    );

    let line = child.first_line();
    let oom_kills = group.oom_kills().expect("OOM kills should be counted");
    let used = group.usage().expect("usage").memory.expect("usage should be counted").tcp_bytes;
    group.destroy().await.expect("destroy");
    child.wait();

    // Cgroup v2 counts the buffers as ordinary memory, so the OOM killer may enforce the limit.
    if oom_kills > 0 && Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        assert!(used < 64 << 20, "{used} bytes");
        return;
    }
    assert_eq!(line, "sent\n");
    // The upper bound is generous: the kernel allows each connection a few pages even beyond the
    // limit.
    assert!((1 << 20..64 << 20).contains(&used), "{used} bytes");
}

#[tokio::test]
async fn v1_controller_restricts_devices() {
    use mezzo_agent_accounting::{Access, Device};
    use nix::sys::stat::{Mode, SFlag, makedev, mknod};

    let root = Root::new();
    let has_v1_devices = Path::new("/sys/fs/cgroup/devices/devices.allow").exists();
    let group = root.cgroups.create("before").expect("create");
    assert_eq!(
        root.cgroups.guard_devices().expect("the first call should succeed"),
        has_v1_devices
    );
    assert_eq!(
        root.cgroups.guard_devices().expect("the second call should succeed"),
        has_v1_devices
    );
    group.destroy().await.expect("destroy");

    let group = root.cgroups.create("guarded").expect("create");
    let allowed = Device::character(195, 240, Access::READ_WRITE);
    if !has_v1_devices {
        let error = group.set_devices(&[allowed]).expect_err("no devices controller");
        assert!(matches!(error, CgroupError::MissingController { .. }), "{error}");
        group.destroy().await.expect("destroy");
        return;
    }

    group.set_devices(&[allowed]).expect("rules");
    let directory = tempfile::tempdir().expect("tempdir");
    for (name, minor) in [("mine", 240), ("other", 241)] {
        let mode = Mode::S_IRUSR | Mode::S_IWUSR;
        let device = makedev(195, minor);
        mknod(&directory.path().join(name), SFlag::S_IFCHR, mode, device).expect("a node");
    }

    // The script opens both nodes from a child cgroup, where the device rules must apply too. No
    // driver serves these devices, so opening the allowed node fails with ENXIO, and opening the
    // denied node fails with EPERM.
    let script = format!(
        "cd {}; mkdir {deeper}; echo 0 > {deeper}/cgroup.procs; : < /dev/null; \
         for node in mine other; do (: < $node) 2>&1 | sed 's/.*: //'; done | tr '\\n' ','; echo",
        directory.path().display(),
        deeper = group
            .directories()
            .find(|dir| dir.join("devices.list").exists())
            .expect("a devices cgroup")
            .join("deeper")
            .display(),
    );

    let mut child = spawn_in_cgroup(&group, &script);
    let line = child.first_line();
    assert_eq!(line, "No such device or address,Operation not permitted,\n");
    child.wait();
    group.destroy().await.expect("destroy");

    // After a restart, the agent finds the cgroups that its previous run created in the devices
    // hierarchy, even if it no longer asks for that controller.
    let name = format!("{}-next", root.name);
    let first = Cgroups::open(&root.cgroup_mounts, &name, &ALL).expect("root");
    assert!(first.guard_devices().expect("devices should be guarded"));
    let orphan = first.create("orphan").expect("create");
    drop(first);

    let cgroup_mounts = root.cgroup_mounts.clone();
    let next = Cgroups::open(&cgroup_mounts, &name, &ALL).expect("root");
    let next = Root { cgroups: next, name, cgroup_mounts };
    let found = next.cgroups.find("orphan").expect("find").expect("the cgroup should exist");
    assert!(found.directories().eq(orphan.directories()), "{found:?}");
    found.destroy().await.expect("destroy");
    assert!(!orphan.directories().any(Path::exists), "{orphan:?}");
}

#[tokio::test]
async fn root_is_exclusive_and_rejects_unsafe_names() {
    let root = Root::new();
    let second = Cgroups::open(&root.cgroup_mounts, &root.name, &ALL).expect_err("in use");
    let CgroupError::RootInUse { path } = second else { panic!("{second}") };

    // Other users must not be able to open the agent's root cgroup directory. Otherwise a task
    // could lock the directory after the agent exits, and so keep the agent from restarting.
    let mode =
        std::os::unix::fs::MetadataExt::mode(&path.metadata().expect("the cgroup should exist"));
    assert_eq!(mode & 0o777, 0o711);

    for bad in ["", "..", "a/b", ".hidden", "launcher", "a b", "a\nb"] {
        assert!(matches!(root.cgroups.create(bad), Err(CgroupError::BadName { .. })), "{bad:?}");
    }
    for bad in ["", "/", "../x", "a/../b"] {
        let result = Cgroups::open(&root.cgroup_mounts, bad, &ALL);
        assert!(matches!(result, Err(CgroupError::BadRoot { .. })), "{bad:?}");
    }
}
