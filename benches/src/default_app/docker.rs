//! A Docker daemon that shares no files, network or cgroups with another Docker on the machine.

use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, retry};

use crate::rivals::daemon::Daemon;

/// Starts the daemon on the socket `$2`, with its containers below the cgroup `$1`. It first
/// uncovers the cgroups, which [`Daemon`] hides.
const SCRIPT: &str = r#"
    umount /sys/fs/cgroup
    mount -t tmpfs none /run
    mount -t tmpfs none /etc/docker
    exec dockerd --data-root "$PWD/data" --exec-opt native.cgroupdriver=cgroupfs \
        --cgroup-parent "/$1" --host "$2"
"#;

pub struct Docker {
    _daemon: Daemon,
    /// Dropped after the daemon, because it removes the containers' cgroups.
    pub machine: Machine,
    /// The value of `DOCKER_HOST` for clients.
    pub url: String,
}

impl Docker {
    pub fn start(machine: Machine) -> Result<Docker> {
        let directory = Daemon::directory()?;
        let url = format!("unix://{}/docker.sock", directory.path().display());
        let mut command = Command::new("sh");
        command.args(["-ec", SCRIPT, "sh", machine.cgroup(), &url]);

        let daemon = machine.host().run(|| Daemon::start(&command, directory))?;
        daemon.until_ready(|| machine.host().shell(&format!("docker --host {url} version")))?;
        Ok(Docker { _daemon: daemon, machine, url })
    }

    /// Runs a `docker` command that must succeed, and returns its stdout.
    pub fn run(&self, command: &str) -> Result<String> {
        self.machine.host().shell(&format!("exec docker --host {} {command}", self.url))
    }

    pub fn wait_for_no_container(&self) -> Result<()> {
        retry("the end of all containers", || {
            let running = self.run("ps --quiet")?;
            ensure!(running.is_empty(), "these containers run: {running}");
            Ok(())
        })
    }
}
