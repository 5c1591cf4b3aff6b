//! BuildKit's daemon with runc, and a web server for `ADD`, on the developer's laptop.

use std::fs;
use std::process::{Child, Command};

use anyhow::{Context, Result};
use serde_json::Value;

use super::contents::Contents;
use crate::builds::fixture::Fixture;

const FILE_SERVER_PORT: u16 = 8123;

pub(super) struct BuildKit {
    daemon: mezzo_tests_harness::BuildKit,
    file_server: String,
    server_process: Child,
}

impl BuildKit {
    pub(super) fn start(fixture: &Fixture) -> Result<BuildKit> {
        let laptop = &fixture.laptop;
        let daemon = mezzo_tests_harness::BuildKit::start(laptop, &fixture.hub)?;

        let mut server = Command::new("busybox");
        server.args(["httpd", "-f", "-h", "context", "-p", &FILE_SERVER_PORT.to_string()]);
        server.current_dir(laptop.directory());
        let server_process = laptop.host().run(|| server.spawn())?;

        let file_server = format!("http://{}:{FILE_SERVER_PORT}", laptop.ip());
        Ok(BuildKit { daemon, file_server, server_process })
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
            self.daemon.client(),
            options.join(" "),
        ))?;

        let layout = fixture.laptop.directory().join("layout");
        let index: Value = serde_json::from_slice(&fs::read(layout.join("index.json"))?)?;
        let digest = index["manifests"][0]["digest"].as_str().context("no manifest")?;
        Contents::read(&layout.join("blobs/sha256"), digest)
    }
}

impl Drop for BuildKit {
    fn drop(&mut self) {
        let _ = self.server_process.kill();
        let _ = self.server_process.wait();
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
