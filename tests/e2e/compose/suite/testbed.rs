//! A developer's checkout of the project `shop`, and a platform that runs it.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, retry};

use super::platform::Platform;
use super::witness::Witness;

/// The beginning of each file. A `command` is a list with one shell script.
const HEADER: &str = "
x-base: &base
  image: $REGISTRY/base
  init: true
  entrypoint: [sh, -c]
  command: [sleep 1000]
";

/// `serve TEXT` answers HTTP requests on port 80.
const SERVE_SCRIPT: &str = "#!/bin/sh\necho $1 >/srv/index.html; exec httpd -f -p 80 -h /srv";

type Start = fn(&mut JoinedCluster, &Registry) -> Result<(Platform, Machine)>;

/// Runs `scenario` with the Compose file `file`, first on Docker and then on Mezzo.
pub(super) fn on_both(file: &str, scenario: impl Fn(&mut Testbed<'_>) -> Result<()>) -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    Testbed::run(&mut cluster, Platform::docker, file, &scenario)?;
    Testbed::run(&mut cluster, Platform::mezzo, file, &scenario)
}

/// Runs a `scenario` that has no counterpart on Docker.
pub(super) fn on_mezzo(
    file: &str,
    scenario: impl Fn(&mut Testbed<'_>) -> Result<()>,
) -> Result<()> {
    Testbed::run(&mut JoinedCluster::init(&[])?, Platform::mezzo, file, scenario)
}

pub(super) struct Testbed<'a> {
    pub(super) laptop: Machine,
    pub(super) witness: Witness,
    platform: Platform,
    pub(super) registry: Registry,
    pub(super) cluster: &'a mut JoinedCluster,
}

impl<'a> Testbed<'a> {
    fn run(
        cluster: &'a mut JoinedCluster,
        start: Start,
        file: &str,
        scenario: impl Fn(&mut Testbed<'_>) -> Result<()>,
    ) -> Result<()> {
        let registry = Registry::start()?;
        let (platform, mut laptop) = start(cluster, &registry)?;
        laptop.set_variable("REGISTRY", registry.address());
        laptop.set_variable("VERSION", "1");

        let witness = Witness::start(&laptop)?;
        let mut bed = Self { laptop, witness, platform, registry, cluster };
        bed.push_image("base", "", &[])?;
        bed.write_compose_file("compose.yaml", file)?;
        scenario(&mut bed).with_context(|| bed.platform.diagnosis(&bed.laptop))
    }

    pub(super) fn is_mezzo(&self) -> bool {
        matches!(self.platform, Platform::Mezzo { .. })
    }

    /// Returns the address at which published ports are open.
    pub(super) fn public_ip(&self) -> Ipv4Addr {
        match &self.platform {
            Platform::Docker(docker) => docker.machine.ip(),
            Platform::Mezzo { .. } => self.cluster.first.ip(),
        }
    }

    /// Returns Mezzo's agents.
    pub(super) fn agents(&mut self) -> &mut [Machine] {
        match &mut self.platform {
            Platform::Docker(_) => &mut [],
            Platform::Mezzo { agents } => agents,
        }
    }

    /// Cuts the power of all of Mezzo's machines, and switches them on again.
    pub(super) fn reboot(&mut self) -> Result<()> {
        for agent in self.agents() {
            agent.power_off()?;
        }
        self.cluster.first.power_off()?;

        self.cluster.first.power_on()?;
        for agent in self.agents() {
            agent.power_on()?;
        }
        Ok(())
    }

    /// Pushes BusyBox with the commands `report` and `serve`. For the arguments, see
    /// [`Registry::push_busybox`].
    pub(super) fn push_image(&self, name: &str, script: &str, config: &[&str]) -> Result<()> {
        let script = format!(
            "echo '{}' >bin/report; echo '{SERVE_SCRIPT}' >bin/serve; chmod +x bin/report bin/serve
             mkdir srv; echo image >srv/index.html
             {script}",
            self.witness.client_script()
        );
        self.registry.push_busybox(name, &script, config).map(drop)
    }

    /// Returns the checkout's directory, which gives the project its name.
    pub(super) fn directory(&self) -> PathBuf {
        self.laptop.directory().join("shop")
    }

    pub(super) fn write(&self, name: &str, content: &str) -> Result<()> {
        let path = self.directory().join(name);
        fs::create_dir_all(path.parent().context("no parent")?)?;
        Ok(fs::write(path, content)?)
    }

    /// Writes a file that can use the anchor `base`.
    pub(super) fn write_compose_file(&self, name: &str, content: &str) -> Result<()> {
        self.write(name, &format!("{HEADER}{content}"))
    }

    /// Starts or updates the project, and returns the command's stderr.
    pub(super) fn up(&self, flags: &str) -> Result<String> {
        self.up_with_file("compose.yaml", flags)
    }

    /// Like [`up`](Self::up), for any file in the checkout.
    pub(super) fn up_with_file(&self, file: &str, flags: &str) -> Result<String> {
        let command = format!("cd shop; {} {flags}", self.platform.up_command(file));
        let plan = self.laptop.script(&format!("{command} 2>../stderr || ! cat ../stderr >&2"))?;
        let messages = fs::read_to_string(self.laptop.directory().join("stderr"))?;
        println!("{command}\n{plan}{messages}");
        Ok(messages)
    }

    /// Runs a script in a service. Returns the words of its output, separated by spaces.
    pub(super) fn exec(&self, service: &str, script: &str) -> Result<String> {
        self.exec_in("shop", service, script)
    }

    /// Like [`exec`](Self::exec), for any project.
    pub(super) fn exec_in(&self, project: &str, service: &str, script: &str) -> Result<String> {
        let exec = self.platform.exec_command(project, service);
        let quoted = script.replace('\'', r"'\''");
        let text = self.laptop.script(&format!("{exec} sh -ec '{quoted}'"))?;
        Ok(Vec::from_iter(text.split_whitespace()).join(" "))
    }

    /// Repeats [`exec`](Self::exec) until it returns `expected`.
    pub(super) fn expect_output(&self, service: &str, script: &str, expected: &str) -> Result<()> {
        retry(&format!("`{script}` in {service} to print {expected:?}"), || {
            let text = self.exec(service, script)?;
            ensure!(text == expected, "the last output was {text:?}");
            Ok(())
        })
    }
}
