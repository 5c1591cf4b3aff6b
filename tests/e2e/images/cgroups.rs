//! The cgroups that a task in an image sees. The tests work on hosts with cgroup v1 and with cgroup
//! v2.

use std::path::Path;

use super::Fixture;

#[test]
fn container_sees_its_own_limits() {
    let fixture = Fixture::start(&["--pids-limit=77"]);
    let files = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        "memory.max cpu.max pids.max"
    } else {
        "memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us pids/pids.max"
    };
    let script = format!("cd /sys/fs/cgroup; cat {files} | xargs");
    let limits = fixture.shell(&["--mem=300", "--cpus=1.5", "--user=app"], &script);
    assert_eq!(limits, "314572800 150000 100000 77");

    // The JVM and libuv compute the directory of their cgroup from these paths.
    let paths = "(cut -d: -f3 /proc/self/cgroup; awk '/ - cgroup/ { print $4 }' /proc/self/mountinfo) | sort -u";
    assert_eq!(fixture.shell(&[], paths), "/");

    let script = format!(
        "find /sys/fs/cgroup -maxdepth 2 -name {} 2>/dev/null | wc -l",
        fixture.cluster.cgroup()
    );
    assert_ne!(fixture.shell(&["--docker-option=cgroupns=host"], &script), "0");
}

#[test]
fn container_cannot_change_its_cgroups() {
    let fixture = Fixture::start(&[]);
    let flags = ["--docker-option=cap-add=ALL", "--docker-option=security-opt=seccomp=unconfined"];
    let script = r#"
        try() { if (eval "$1") 2>/dev/null; then echo "$1"; fi; }
        cd /sys/fs/cgroup
        [ ! -d pids ] || cd pids
        try 'mount -o remount,bind,rw $PWD'
        try 'mount -t cgroup2 none /tmp'
        try 'mount -t cgroup -o pids none /tmp'
        try 'echo max >pids.max'
        try 'mkdir child'
        awk '$2 ~ "^/sys/fs/cgroup" { print substr($4, 1, 2) }' /proc/mounts | sort -u"#;
    assert_eq!(fixture.shell(&flags, script), "ro");
}
