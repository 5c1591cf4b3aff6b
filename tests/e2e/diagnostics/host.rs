//! The checks of the kernel and the disks.

use std::process::Command;

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Disk, Options, output};

use super::{Report, check_agent, doctor};
use crate::images::succeeded;

/// Skips the slowest check.
const WITHOUT_EBPF: [&str; 2] = ["agent", "--ebpf=off"];

/// Runs `script` and then `mezzo doctor`, in mount and network namespaces of their own.
fn doctor_after(script: &str, daemon: &[&str]) -> Result<Report> {
    let script = format!("ip link set lo up; {script}; exec \"$@\"");
    doctor(
        &["unshare", "--mount", "--net", "--propagation=private", "sh", "-euc", &script, "sh"],
        daemon,
    )
}

fn shell(script: &str) -> Result<String> {
    Ok(succeeded(&output(Command::new("sh").args(["-euc", script]))?))
}

#[test]
fn finds_missing_and_read_only_cgroups() -> Result<()> {
    let each_mount = "findmnt -lno TARGET -t cgroup,cgroup2 | xargs -n 1";
    let report = doctor_after(&format!("{each_mount} umount -l"), &["agent"])?;
    report.assert("cgroups", "error", "no cgroup hierarchy", "mount cgroup2 at /sys/fs/cgroup");
    report.assert("ebpf-features", "warning", "cgroup v2", "mount cgroup2");
    let report = doctor_after(&format!("{each_mount} mount -o remount,bind,ro"), &WITHOUT_EBPF)?;
    report.assert("cgroups", "error", "Read-only", "remount,rw");
    Ok(())
}

#[test]
fn finds_missing_ebpf_features() -> Result<()> {
    let report = doctor_after("mount -t tmpfs none /sys/kernel/btf", &["agent"])?;
    report.assert("ebpf-features", "warning", "scheduler, block", "CONFIG_DEBUG_INFO_BTF");
    Ok(())
}

#[test]
fn finds_detached_ebpf_program_until_agent_restarts() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    // A launch waits until the programs are attached.
    succeeded(&cluster.mezzo(&["run", "--", "true"])?);
    shell(&format!("rm /sys/fs/bpf/mezzo/{}/v*/link_device", cluster.cgroup()))?;
    check_agent(&cluster, &[])?.assert(
        "ebpf-programs",
        "error",
        "not attached: device\"",
        "restart the agent",
    );

    cluster.kill_agent()?;
    cluster.start_agent()?;
    succeeded(&cluster.mezzo(&["run", "--", "true"])?);
    let report = check_agent(&cluster, &[])?;
    report.assert("ebpf-programs", "ok", "programs are attached", "");
    report.assert("cgroups", "ok", "memory, pids", "");
    assert!(!report.has_errors(), "{report:#?}");
    Ok(())
}

#[test]
fn finds_disk_without_project_quotas_or_reserve() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let disk = Disk::mount(directory.path(), 16)?;
    let work_dir = format!("--work-dir={}/not/created", disk.path().display());
    let report = doctor_after("true", &["agent", "--ebpf=off", &work_dir])?;
    report.assert("quotas", "warning", "no project quotas", "tune2fs -O project,quota");
    disk.fill()?;
    let report = doctor_after("true", &["agent", "--ebpf=off", &work_dir])?;
    report.assert("disk-reserve", "error", "refuses new tasks", "enlarge the disk");
    Ok(())
}

#[test]
fn finds_firewall_that_drops_forwarded_packets() -> Result<()> {
    let drop = "iptables -P FORWARD DROP";
    let remedy = "iptables -I FORWARD -i mezzo+ -j ACCEPT";
    doctor_after(drop, &WITHOUT_EBPF)?.assert("forwarding", "warning", "firewall", remedy);
    doctor_after(&format!("{drop}; {remedy}"), &WITHOUT_EBPF)?.assert("forwarding", "ok", "", "");
    Ok(())
}

#[test]
fn finds_forwarding_that_was_turned_off() -> Result<()> {
    let script = "ip link add mezzo0 type bridge; echo 0 > /proc/sys/net/ipv4/ip_forward";
    doctor_after(script, &WITHOUT_EBPF)?.assert(
        "forwarding",
        "warning",
        "forwarding off",
        "net.ipv4.ip_forward",
    );
    Ok(())
}

#[test]
fn finds_missing_nft() -> Result<()> {
    let report = doctor_after("mount --bind /dev/null $(command -v nft)", &WITHOUT_EBPF)?;
    report.assert("forwarding", "warning", "could not run nft", "install the package nftables");
    Ok(())
}

#[test]
fn finds_nft_that_cannot_load_owned_tables() -> Result<()> {
    let script = r#"
        printf '#!/bin/sh\nsed "s/flags owner/flags unknown/" | %s "$@"' $(command -v nft) >$bin/nft
        chmod +x $bin/nft
        PATH=$bin:$PATH"#;
    let directory = tempfile::tempdir()?;
    let report =
        doctor_after(&format!("bin={}; {script}", directory.path().display()), &WITHOUT_EBPF)?;
    report.assert("nft-flush", "warning", "flush ruleset", "only its own tables");
    report.assert("forwarding", "ok", "", "");
    Ok(())
}

#[test]
fn leaves_network_unchanged() -> Result<()> {
    let script = r#"
        state() { ip -o link; ip route; nft list ruleset; cat /proc/sys/net/ipv4/ip_forward; }
        echo 0 > /proc/sys/net/ipv4/ip_forward
        before=$(state)
        "$@" || code=$?
        [ "$(state)" = "$before" ] || state
        exit ${code:-0}"#;
    let report = doctor_after(script, &WITHOUT_EBPF)?;
    for check in ["forwarding", "bridge-dns", "nft-flush"] {
        report.assert(check, "ok", "", "");
    }
    Ok(())
}
