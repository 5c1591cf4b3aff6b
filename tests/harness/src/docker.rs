//! A Docker daemon that shares no files, network or cgroups with another Docker on the machine.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{Machine, retry};

/// Starts the daemon on the socket `$2`, with its containers below the cgroup `$1`. The script is
/// the init of a PID namespace, so all processes end when its stdin closes.
const SCRIPT: &str = r#"
    exec >log 2>&1
    mount -t tmpfs none /run
    mount -t tmpfs none /etc/docker
    dockerd --data-root "$PWD/docker" --exec-opt native.cgroupdriver=cgroupfs \
        --cgroup-parent "/$1" --host "$2" &
    read -r _
"#;

/// A running daemon. Dropping it ends all containers.
pub struct Docker {
    unshare: Child,
    /// The machine, which also removes the containers' cgroups.
    pub machine: Machine,
    /// The value of `DOCKER_HOST` for clients.
    pub url: String,
}

impl Docker {
    /// Returns when the daemon answers.
    pub fn start(machine: Machine) -> Result<Docker> {
        let url = format!("unix://{}/docker.sock", machine.directory().display());
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--mount-proc", "sh", "-ec", SCRIPT]);
        command.args(["sh", machine.cgroup(), &url]);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.current_dir(machine.directory()).stdin(Stdio::piped());

        let unshare = machine.host().run(|| command.spawn()).context("cannot run unshare")?;
        let docker = Docker { unshare, machine, url };
        retry("Docker's start", || docker.run("version")).with_context(|| docker.machine.log())?;
        Ok(docker)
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

impl Drop for Docker {
    fn drop(&mut self) {
        // `wait` first closes the script's stdin.
        let _ = self.unshare.wait();
    }
}
