//! `control-plane`: the CPU time that masters and schedulers need for a task's whole life, compared
//! with Kubernetes. Both sides use TLS and store their state on disk, and neither runs a container.
//!
//! A round has 500 tasks on 100 machines, after a first batch that warms both sides up. Mezzo
//! scales an app on the host's network up and down, and its simulated agents send heartbeats. For
//! Kubernetes, a script creates the pods, reports them as running and as ended, and deletes them.
//! The API server, etcd and the scheduler count.
//!
//! The script sends JSON, which costs more than a kubelet's Protocol Buffers. But its machines are
//! only records, and no kubelet or controller watches the pods, so a real Kubernetes has further
//! costs.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Marathon, binary};

use crate::api::{Fixture, Keys};
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Measurement, median};
use crate::{counters, rivals};

const KUBERNETES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/control_plane/kubernetes.py");
const AGENTS: u32 = 100;
const TASKS: usize = 500;

/// Measures both systems in turn, each on a new cluster.
///
/// # Errors
/// A system cannot be installed or started, or a task does not run.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 1 } else { 3 };
    let programs = rivals::install()?.join("kubernetes/bin");
    let conditions = Conditions::now()?;

    let mut mezzo_ms = Vec::new();
    let mut kubernetes_ms = Vec::new();
    for _ in 0..rounds {
        mezzo_ms.push(rivals::network::isolated(mezzo_ms_per_task)?);
        kubernetes_ms.push(rivals::network::isolated(|| kubernetes_ms_per_pod(&programs))?);
    }

    report(Measurement {
        name: "control-plane/cpu-kubernetes",
        value: median(&mezzo_ms),
        unit: "ms/task",
        goal: None,
        baseline: Some(Baseline::paired(&mezzo_ms, &kubernetes_ms)),
        conditions,
        note: format!(
            "CPU time of master and app scheduler, with TLS, to scale an app to {TASKS} instances \
             and back on {AGENTS} simulated agents; baseline: API server, etcd and scheduler of \
             Kubernetes 1.34 for as many pods; median, n = {rounds}"
        ),
    });
    Ok(())
}

fn mezzo_ms_per_task() -> Result<f64> {
    // The master reserves the apps' DNS names for this principal.
    let keys = Keys::for_principal("marathon")?;
    let mut fixture = Fixture::start_with(keys.agent_flags(), keys.agent_flags())?;
    fixture.start_agents(AGENTS, "cpus:64;mem:65536;ports:[31000-32000]")?;
    let tls_flags = keys.agent_flags();
    let tls_flags = Vec::from_iter(tls_flags.iter().map(String::as_str));
    let scheduler = Marathon::start(fixture.address(), &tls_flags)?;

    let run = |verb: &str, arguments: &[&str]| {
        let mut command = Command::new(binary("mezzo")?);
        command.args(["app", verb, "web", "--wait", "--master", fixture.address()]);
        let output = command.args(&tls_flags).args(arguments).output()?;
        ensure!(output.status.success(), "`mezzo app {verb}` failed: {output:?}");
        anyhow::Ok(())
    };
    let run_tasks = || {
        run("scale", &[&TASKS.to_string()])?;
        run("scale", &["0"])
    };
    let cpu_seconds = || -> Result<f64> {
        let pids = [fixture.master_pid()?, scheduler.pid()];
        pids.into_iter().map(|pid| counters::cpu_seconds(pid, false)).sum()
    };

    run("create", &["--instances", "0", "--user", "nobody", "--", "serve"])?;
    run_tasks()?;
    let before = cpu_seconds()?;
    run_tasks()?;
    Ok((cpu_seconds()? - before) * 1e3 / TASKS as f64)
}

fn kubernetes_ms_per_pod(programs: &Path) -> Result<f64> {
    let directory = rivals::daemon::Daemon::directory()?;
    // The daemons end with the script, which is the first process of their PID namespace.
    let output = Command::new("unshare")
        .args(["--pid", "--kill-child", "--mount-proc", "python3", KUBERNETES])
        .arg(programs)
        .args([AGENTS.to_string(), TASKS.to_string()])
        .current_dir(directory.path())
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start unshare")?;
    ensure!(output.status.success(), "{KUBERNETES} failed with {}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}
