//! A network namespace with only a loopback interface. No traffic can leave the namespace, all its
//! ports are free, and its processes are exactly those of the measured system.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};

use crate::counters;

/// Runs `work` on a thread in a new network namespace. Other threads keep their network.
pub fn isolated<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let joined = std::thread::scope(|scope| scope.spawn(|| enter().and_then(|()| work())).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn enter() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace; run as root")?;
    let status = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    ensure!(status.context("cannot start ip")?.success(), "cannot enable the loopback interface");
    Ok(())
}

/// Returns the processes in the calling thread's network namespace. When called inside
/// [`isolated`], the result excludes the benchmark's own process, because its main thread stays in
/// the original namespace.
pub fn processes() -> Result<Vec<i32>> {
    let own_namespace = fs::read_link("/proc/thread-self/ns/net");
    let own_namespace = own_namespace.context("cannot identify the network namespace")?;
    let is_inside = |pid: &i32| {
        fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|link| link == own_namespace)
    };
    Ok(counters::processes()?.filter(is_inside).collect())
}
