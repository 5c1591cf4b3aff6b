//! The real BuildKit, with which tests and benchmarks compare builds: [`BuildKit`].

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::Result;
use tempfile::TempDir;

use crate::{Machine, Registry, installed, retry};

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/buildkit/install.sh");

/// BuildKit's daemon with runc. It ends on drop.
pub struct BuildKit {
    programs: PathBuf,
    daemon: Child,
    /// A socket needs a short path.
    socket_dir: TempDir,
}

impl BuildKit {
    /// Compiles BuildKit unless it is cached, and starts it on `machine`. `hub` stands for Docker
    /// Hub.
    pub fn start(machine: &Machine, hub: &Registry) -> Result<BuildKit> {
        let programs = installed("buildkit", Path::new(INSTALLER))?;
        let socket_dir = tempfile::tempdir_in("/tmp")?;

        let mirror = hub.serve_on(machine)?;
        let settings = format!(
            r#"root = "{}/buildkit"
            worker.containerd.enabled = false
            worker.oci = {{ networkMode = "host", gc = false, defaultCgroupParent = "/{}/buildkit" }}
            registry."docker.io".mirrors = ["{mirror}"]
            registry."{mirror}".http = true"#,
            machine.directory().display(),
            machine.cgroup(),
        );
        fs::write(machine.directory().join("buildkitd.toml"), settings)?;

        let mut command = Command::new(programs.join("buildkitd"));
        command.args(["--config=buildkitd.toml", "--addr", &address_in(&socket_dir)]);
        command.arg("--otel-socket-path").arg(socket_dir.path().join("traces"));
        command.stderr(File::create(machine.directory().join("buildkitd.log"))?);
        command.current_dir(machine.directory());
        let daemon = machine.host().run(|| command.spawn())?;

        let buildkit = BuildKit { programs, daemon, socket_dir };
        let probe = format!("{} debug workers || ! cat buildkitd.log >&2", buildkit.client());
        retry("BuildKit", || machine.script(&probe))?;
        Ok(buildkit)
    }

    /// Returns the shell command of `buildctl` for this daemon.
    pub fn client(&self) -> String {
        format!("'{}/buildctl' --addr {}", self.programs.display(), address_in(&self.socket_dir))
    }
}

impl Drop for BuildKit {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

fn address_in(socket_dir: &TempDir) -> String {
    format!("unix://{}/socket", socket_dir.path().display())
}
