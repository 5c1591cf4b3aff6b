//! `cargo xtask screenshots`: photographs the web interface of a real cluster on this machine.
//!
//! `web/screenshots/workload.sh` fills the cluster, and `web/screenshots/capture.js` drives the
//! browser.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::demo::{Cluster, Mode};
use crate::preflight::Requirement;
use crate::{cargo, host, packages, web};

/// Host name, zone and number of CPUs.
const AGENTS: [(&str, char, u32); 9] = [
    ("node-a1", 'a', 16),
    ("node-a2", 'a', 16),
    ("node-a3", 'a', 32),
    ("node-b1", 'b', 16),
    ("node-b2", 'b', 16),
    ("node-b3", 'b', 32),
    ("node-c1", 'c', 16),
    ("node-c2", 'c', 16),
    ("node-c3", 'c', 32),
];
const README_IMAGE: &str = "docs/web-interface.png";

/// Flags of `cargo xtask screenshots`.
#[derive(clap::Args)]
pub struct Options {
    /// Take no screenshots, and keep the cluster running until Ctrl-C
    #[arg(long)]
    serve: bool,
}

/// Writes the screenshots to `target/screenshots`, and replaces the image of the README.
///
/// # Errors
/// When the cluster does not start, or a screen does not load.
pub fn run(options: &Options) -> Result<()> {
    Requirement::Privileges.check().context("cannot start agents")?;
    host::prepare_to_test(&[packages::BROWSER])?;
    cargo::build_programs(cargo::Cache::Incremental)?;

    let mut cluster = Cluster::new(&cargo::binaries()?, Mode::Isolated)?;
    start(&mut cluster).inspect_err(|_| cluster.print_logs())?;
    if options.serve {
        println!("serving http://{}/ui/ until Ctrl-C", cluster.address());
        while cluster.check_interrupted().is_ok() {
            std::thread::sleep(Duration::from_millis(100));
        }
    } else {
        capture(&cluster)?;
    }
    cluster.clean_up()
}

fn start(cluster: &mut Cluster) -> Result<()> {
    resolve_hostnames(cluster).context("cannot give the agents host names")?;
    cluster.start_master(&["--cluster", "production", "--domain", "eu-west/eu-west-a"])?;

    // The agents share this machine, so each agent gets its own range of ports.
    for ((hostname, zone, cpus), port) in AGENTS.into_iter().zip((31_000..).step_by(100)) {
        let mem = cpus * 4096;
        let last_port = port + 99;
        let flags = [
            format!("--domain=eu-west/eu-west-{zone}"),
            format!("--attributes=type:m{cpus};disk:ssd"),
            format!("--resources=cpus:{cpus};mem:{mem};disk:512000;ports:[{port}-{last_port}]"),
        ];
        cluster.start_named_agent(hostname, &flags)?;
    }
    cluster.wait_for_agents(AGENTS.len())?;
    cluster.start_app_scheduler()?;

    let mut workload = cargo::in_workspace("sh");
    workload.arg("web/screenshots/workload.sh").arg(cargo::binaries()?);
    workload.env("MEZZO_MASTER", cluster.address());
    cargo::run(workload)
}

/// Makes the agents' names resolve to loopback, for this process and its children only.
fn resolve_hostnames(cluster: &Cluster) -> Result<()> {
    const NONE: Option<&str> = None;
    let names = AGENTS.map(|(hostname, ..)| hostname).join(" ");
    let hosts = cluster.directory().join("hosts");
    std::fs::write(
        &hosts,
        format!("127.0.0.1 {names}\n{}", std::fs::read_to_string("/etc/hosts")?),
    )?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
    Ok(mount(Some(&hosts), "/etc/hosts", NONE, MsFlags::MS_BIND, NONE)?)
}

fn capture(cluster: &Cluster) -> Result<()> {
    let directory = cargo::target()?.join("screenshots");
    web::run_script("screenshots", &[&cluster.address(), &directory.to_string_lossy()])?;
    std::fs::copy(directory.join("overview-light.png"), cargo::root().join(README_IMAGE))
        .with_context(|| format!("cannot write {README_IMAGE}"))?;
    println!("wrote {} and {README_IMAGE}", directory.display());
    Ok(())
}
