//! BuildKit's daemon with runc, and a web server for `ADD`, on the developer's laptop.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, Result};
use mezzo_tests_harness::{installed, retry};
use serde_json::Value;

use super::DIRECTORY;
use super::contents::Contents;
use crate::builds::fixture::Fixture;

const FILE_SERVER_PORT: u16 = 8123;

pub(super) struct BuildKit {
    programs: PathBuf,
    file_server: String,
    processes: Vec<Child>,
    /// A socket needs a short path.
    socket_dir: tempfile::TempDir,
}

impl BuildKit {
    pub(super) fn start(fixture: &Fixture) -> Result<BuildKit> {
        let laptop = &fixture.laptop;
        let mut buildkit = BuildKit {
            programs: installed("buildkit", &Path::new(DIRECTORY).join("install.sh"))?,
            file_server: format!("http://{}:{FILE_SERVER_PORT}", laptop.ip()),
            processes: Vec::new(),
            socket_dir: tempfile::tempdir_in("/tmp")?,
        };

        let mirror = fixture.hub.serve_on(laptop)?;
        let settings = format!(
            r#"root = "{}/buildkit"
            worker.containerd.enabled = false
            worker.oci = {{ networkMode = "host", gc = false, defaultCgroupParent = "/{}/buildkit" }}
            registry."docker.io".mirrors = ["{mirror}"]
            registry."{mirror}".http = true"#,
            laptop.directory().display(),
            laptop.cgroup(),
        );
        fs::write(laptop.directory().join("buildkitd.toml"), settings)?;

        let mut daemon = Command::new(buildkit.programs.join("buildkitd"));
        daemon.args(["--config=buildkitd.toml", "--addr", &buildkit.address()]);
        daemon.arg("--otel-socket-path").arg(buildkit.socket_dir.path().join("traces"));
        daemon.stderr(File::create(laptop.directory().join("buildkitd.log"))?);
        let mut server = Command::new("busybox");
        server.args(["httpd", "-f", "-h", "context", "-p", &FILE_SERVER_PORT.to_string()]);

        for mut command in [daemon, server] {
            command.current_dir(laptop.directory());
            buildkit.processes.push(laptop.host().run(|| command.spawn())?);
        }
        retry("BuildKit", || {
            laptop
                .script(&format!("{} debug workers || ! cat buildkitd.log >&2", buildkit.client()))
        })?;
        Ok(buildkit)
    }

    pub(super) fn file_server(&self) -> &str {
        &self.file_server
    }

    /// Builds the laptop's `Dockerfile` and `context`, with pairs of Mezzo's flags and values.
    pub(super) fn build(&self, fixture: &Fixture, flags: &[&str]) -> Result<Contents> {
        let options = Vec::from_iter(flags.chunks(2).map(|pair| translate(pair[0], pair[1])));
        // The front end that `# syntax=` would download is the one in the daemon.
        fixture.laptop.script(&format!(
            "rm -rf layout; sed -i '1{{/^# syntax=/d}}' Dockerfile
            {} build --frontend dockerfile.v0 --local context=context --local dockerfile=. {} \
                --output type=oci,tar=false,dest=layout,compression=zstd,force-compression=true",
            self.client(),
            options.join(" "),
        ))?;

        let layout = fixture.laptop.directory().join("layout");
        let index: Value = serde_json::from_slice(&fs::read(layout.join("index.json"))?)?;
        let digest = index["manifests"][0]["digest"].as_str().context("no manifest")?;
        Contents::read(&layout.join("blobs/sha256"), digest)
    }

    fn address(&self) -> String {
        format!("unix://{}/socket", self.socket_dir.path().display())
    }

    fn client(&self) -> String {
        format!("'{}/buildctl' --addr {}", self.programs.display(), self.address())
    }
}

impl Drop for BuildKit {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

fn translate(flag: &str, value: &str) -> String {
    match (flag, value.split_once('=')) {
        ("--secret", _) => format!("--secret {value}"),
        ("--target", _) => format!("--opt target={value}"),
        ("--build-context", Some((name, directory))) if !directory.contains("://") => {
            format!("--local {directory}={directory} --opt context:{name}=local:{directory}")
        }
        ("--build-context", _) => format!("--opt context:{value}"),
        _ => format!("--opt {}:{value}", flag.trim_start_matches('-')),
    }
}
