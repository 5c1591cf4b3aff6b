//! Two simulated hosts: network namespaces connected by a veth pair. A cut wire drops packets
//! silently.

use std::fs::File;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use nix::sched::{CloneFlags, setns, unshare};

use crate::timeouts::output;

/// Addresses of the two ends, on an isolated subnet.
pub const NEAR: &str = "10.77.0.1";
pub const FAR: &str = "10.77.0.2";

/// A network namespace. It is removed once it is dropped and its last process has exited.
#[derive(Debug)]
pub struct Host {
    namespace: File,
}

impl Host {
    /// Creates a namespace that has only loopback.
    pub fn new() -> Result<Host> {
        let create_namespace = || -> Result<File> {
            unshare(CloneFlags::CLONE_NEWNET)
                .context("cannot create a network namespace: this test needs root")?;
            ip("link set lo up")?;
            Ok(File::open("/proc/thread-self/ns/net")?)
        };

        // Use a separate thread, so that the caller stays in its namespace.
        let joined = std::thread::spawn(create_namespace).join();
        Ok(Host {
            namespace: joined
                .ok()
                .context("the thread that creates the network namespace panicked")??,
        })
    }

    pub fn of_process(pid: i32) -> Result<Host> {
        let path = format!("/proc/{pid}/ns/net");
        Ok(Host { namespace: File::open(&path).with_context(|| format!("cannot open {path}"))? })
    }

    /// Runs a shell script that must succeed in this namespace, and returns its stdout.
    pub fn shell(&self, script: &str) -> Result<String> {
        let output = self.run(|| output(Command::new("sh").args(["-ec", script])))?;
        ensure!(output.status.success(), "`{script}` failed: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs `action` in this namespace. Sockets and processes that it creates stay in the
    /// namespace.
    pub fn run<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        let enter = || {
            setns(&self.namespace, CloneFlags::CLONE_NEWNET)
                .expect("the network namespace should exist");
            action()
        };
        match std::thread::scope(|scope| scope.spawn(enter).join()) {
            Ok(outcome) => outcome,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}

/// Two hosts that reach each other, at [`NEAR`] and [`FAR`].
#[derive(Debug)]
pub struct Wire {
    pub near: Host,
    pub far: Host,
}

impl Wire {
    /// # Errors
    /// Fails without root, or if `ip` is not installed.
    pub fn new() -> Result<Wire> {
        let wire = Wire { near: Host::new()?, far: Host::new()? };
        wire.far.run(|| {
            // `ip link … netns` selects a network namespace by the id of a thread in it, so get
            // this thread's id.
            let thread = nix::unistd::gettid();
            wire.near.run(|| {
                ip(&format!("link add wire type veth peer name wire netns {thread}"))?;
                ip(&format!("addr add {NEAR}/24 dev wire"))?;
                ip("link set wire up")
            })?;
            ip(&format!("addr add {FAR}/24 dev wire"))?;
            ip("link set wire up")
        })?;
        Ok(wire)
    }

    /// Drops all packets in both directions.
    pub fn cut(&self) -> Result<()> {
        self.far.run(|| ip("link set wire down"))
    }

    /// Restores the link. Packets sent in the meantime are lost.
    pub fn restore(&self) -> Result<()> {
        self.far.run(|| ip("link set wire up"))
    }
}

/// Runs `ip` in the calling thread's network namespace. Spaces separate the `arguments`.
pub fn ip(arguments: &str) -> Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    let output = output.context("cannot run ip (package iproute2)")?;
    ensure!(nix::unistd::geteuid().is_root(), "network namespaces need root: run as root");
    if !output.status.success() {
        bail!("ip {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
