//! `deploy`: the time from a changed line to the first new response, against Podman with a registry
//! and Nomad.
//!
//! The systems take turns for nine rounds, after a deployment that fills their caches. The base
//! image has 128 MiB in 4,096 files. Of the Dockerfile's seven steps, the last three run again. The
//! goal is half the baseline's time.
//!
//! Mezzo runs `mezzo app update --build` on one machine with TLS, and answers through the router.
//! Its old instance answers until the new instance is ready. With more agents, Mezzo would also
//! wait for a second copy of the new layers.
//!
//! The baseline runs `podman build`, `podman push` to a local registry, and `nomad job run`. Nomad
//! has no TLS and keeps its state in memory. Its old instance stops first, to free the host port.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    BuildTools, Docker, JoinedCluster, Machine, Podman, Registry, Wait, retry,
};
use tempfile::TempDir;

use crate::conditions::Conditions;
use crate::images::run_command;
use crate::launch::Sizes;
use crate::page::{HOST, read_page};
use crate::result::{Baseline, Goal, Measurement, median};
use crate::rivals;
use crate::rivals::nomad::NomadWithDocker;

const ROUNDS: usize = 9;
/// The goal, as a fraction of the baseline.
const GOAL: f64 = 0.5;

const APP: &str = "/shop/web";
/// The name under which Mezzo finds the base image, through its mirror of Docker Hub.
const BASE: &str = "shop/base:1";
/// Gives the base image the size of a slim image with an interpreter: 128 MiB in 4,096 files.
const BASE_SCRIPT: &str = "mkdir lib; head -c 128M /dev/urandom | split -b 32K - lib/";
/// The usual order: the dependencies stay in the cache, and three steps follow the change.
const STEPS: &str = r#"WORKDIR /app
COPY requirements.txt .
RUN cp requirements.txt /installed
COPY . .
EXPOSE 8000
CMD ["httpd", "-f", "-p", "8000"]
"#;

/// A port that is being set up can drop a packet, and TCP would repeat it only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Limit on one deployment. The first deployment also unpacks the base image several times.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Time in which a system cleans up after a deployment, so that it does not slow the other down.
const PAUSE: Duration = Duration::from_secs(3);

/// The sources of the app, and the address at which the app answers on `machine`.
struct Site<'a> {
    sources: TempDir,
    machine: &'a Machine,
    address: SocketAddr,
}

/// Runs `deploy`.
///
/// # Errors
/// A system cannot be installed or started, a build fails, or a version does not answer.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 1 } else { ROUNDS };
    let nomad_prefix = rivals::install()?.join("nomad");
    let registry = Registry::start()?;
    registry.push_busybox("base", BASE_SCRIPT, &[])?;
    let base = registry.push_from(&format!("oci:{}", registry.local_reference("base")), BASE)?;

    let settings = TempDir::new()?;
    let mut cluster = start_cluster(&registry, &settings.path().join("hosts"))?;
    let docker = Docker::start(cluster.machine()?)?;
    registry.serve_to(&docker.machine)?;
    let nomad = NomadWithDocker::start(&nomad_prefix, &docker)?;
    let podman = Podman::new()?;

    let machine = &cluster.first;
    let our_site = Site::new(BASE, machine, (machine.ip(), 80))?;
    let their_site =
        Site::new(&base, &docker.machine, (Ipv4Addr::LOCALHOST, NomadWithDocker::PORT))?;

    let conditions = Conditions::now()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for version in 0..=rounds {
        let time = our_site.change(version, |sources| deploy_with_mezzo(machine, sources, version));
        ours.push(time.with_context(|| machine.diagnosis([machine]))?);

        let image = format!("{}/web:{version}", registry.address());
        theirs.push(their_site.change(version, |sources| {
            build_and_push(&podman, sources, &image)?;
            nomad.submit(&image, 1)
        })?);
    }

    eprintln!("the first deployment took {:.1} s, and {:.1} s with Podman", ours[0], theirs[0]);
    let baseline = Baseline::paired(&ours[1..], &theirs[1..]);
    report(Measurement {
        name: "deploy/first-response",
        value: median(&ours[1..]),
        unit: "s",
        goal: Some(Goal::AtMost((baseline.value * GOAL * 100.0).round() / 100.0)),
        baseline: Some(baseline),
        conditions,
        note: format!(
            "time from a changed line to the first new response, with `mezzo app update --build`; \
             baseline: `podman build`, `podman push` to docker-registry, and `nomad job run` with \
             Docker; median, n = {rounds}"
        ),
    });
    Ok(())
}

/// Starts a cluster of one machine, whose agent reads its settings for registries at `hosts_dir`.
pub(crate) fn start_cluster(registry: &Registry, hosts_dir: &Path) -> Result<JoinedCluster> {
    let packages = BuildTools::install()?.packages();
    let environment = [
        ("MEZZO_BUILD_PACKAGES", &*packages.to_string_lossy()),
        ("MEZZO_REGISTRY_HOSTS_DIR", &*hosts_dir.to_string_lossy()),
    ];
    let cluster = JoinedCluster::init_with(&["--agent"], &environment)?;

    // The mirror needs the machine's address, so its settings exist only now.
    symlink(registry.mirror_docker_hub_on(&cluster.first)?, hosts_dir)?;
    retry("the app scheduler", || cluster.first.run(&["app", "ls"]))?;
    Ok(cluster)
}

fn deploy_with_mezzo(machine: &Machine, sources: &Path, version: usize) -> Result<()> {
    let command = match version {
        0 => format!("create {APP} -p 8000 --route {HOST}"),
        _ => format!("update {APP}"),
    };
    machine.script(&format!("mezzo app {command} --build '{}' --wait", sources.display())).map(drop)
}

fn build_and_push(podman: &Podman, sources: &Path, image: &str) -> Result<()> {
    // Like Mezzo's builds, this build needs no runtime. Its only `RUN` comes from the cache anyway.
    let options = ["--tls-verify=false", "--isolation=chroot", "--tag", image];
    run_command(podman.command().arg("build").args(options).arg(sources))?;
    run_command(podman.command().args(["push", "--tls-verify=false", image]))
}

impl<'a> Site<'a> {
    fn new(base: &str, machine: &'a Machine, address: (Ipv4Addr, u16)) -> Result<Self> {
        let sources = TempDir::new()?;
        fs::write(sources.path().join("Dockerfile"), format!("FROM {base}\n{STEPS}"))?;
        fs::write(sources.path().join("requirements.txt"), "none\n")?;
        Ok(Site { sources, machine, address: address.into() })
    }

    /// Changes a line, and calls `deploy` with the sources. Returns the seconds until a response
    /// has the new line.
    fn change(&self, version: usize, deploy: impl FnOnce(&Path) -> Result<()>) -> Result<f64> {
        let line = format!("version {version}\n");
        let host = self.machine.host();
        let address = self.address;
        let request = || {
            let response = read_page(address, CONNECT_TIMEOUT)?;
            ensure!(response.ends_with(&line), "the response is {response:?}");
            Ok(())
        };

        let begin = Instant::now();
        fs::write(self.sources.path().join("index.html"), &line)?;
        let time = thread::scope(|scope| {
            let client = scope.spawn(|| {
                let wait = Wait { timeout: TIMEOUT, pause_max: POLL_INTERVAL };
                host.run(|| wait.until("the new response", request))?;
                anyhow::Ok(begin.elapsed())
            });
            deploy(self.sources.path())?;
            client.join().unwrap_or_else(|panic| resume_unwind(panic))
        })?;

        thread::sleep(PAUSE);
        Ok(time.as_secs_f64())
    }
}
