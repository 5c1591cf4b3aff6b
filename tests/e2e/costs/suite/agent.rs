//! The system calls of an agent, its launcher and its tasks.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_budgets::{Counts, Floor, Operation};
use mezzo_tests_harness::tracepoints::{Counter, Tracefs};
use mezzo_tests_harness::{Cluster, JoinedCluster, Machine, Options, Registry, retry};

use crate::costs::{calls, words};

/// A static program, so that the host's libraries and `PATH` add no calls.
const BUSYBOX: &str = "/bin/busybox";
/// Number of tasks by which two restarted agents differ.
const RESTART_TASKS: u64 = 20;

/// A cluster with default settings, and so with TLS and the cluster network.
struct Testbed {
    laptop: Machine,
    agent: Machine,
    _cluster: JoinedCluster,
    tracefs: Tracefs,
}

impl Testbed {
    fn start() -> Result<Self> {
        let mut cluster = JoinedCluster::init(&[])?;
        let laptop = cluster.add_user("ann", &["--role", "shop"])?;
        let agent = cluster.add_agent()?;
        Ok(Self { laptop, agent, _cluster: cluster, tracefs: Tracefs::mount()? })
    }

    /// Runs a `mezzo` command as a developer.
    fn run(&self, line: &str) -> Result<()> {
        self.laptop.run(&words(line)).map(drop)
    }

    /// Creates the app `web` without instances. It has no health check, because the number of
    /// checks depends on time.
    fn create_app(&self, registry: &Registry) -> Result<()> {
        let image = registry.push_busybox("busybox", "", &[])?;
        registry.serve_to(&self.agent)?;

        retry("the app scheduler", || self.run("app ls"))?;
        self.run(&format!(
            "app create web --image {image} -p 80 --instances 0 --no-health-check \
             --min-healthy-time 0s --pre-stop-wait 0s --wait -- {BUSYBOX} httpd -f -p 80"
        ))
    }

    fn trace_agent(&self) -> Result<Counter<'_>> {
        self.tracefs.trace_system_calls(&self.agent.processes())
    }

    /// Runs a command, and returns the agent's calls.
    fn count(&self, counter: &Counter<'_>, line: &str) -> Result<Counts> {
        self.run(line)?;
        calls::until_quiet(counter)
    }
}

fn check(name: &str, mut run: impl FnMut() -> Result<Counts>) -> Result<()> {
    let mut floor = Floor::default();
    Operation::of_daemons(name)?
        .check(|| Ok(calls::summary_beside_timers(&floor.measure(&mut run)?)))
}

#[test]
fn short_task_on_host_network_keeps_its_budget() -> Result<()> {
    let bed = Testbed::start()?;
    let counter = bed.trace_agent()?;

    // With several instances, the command does not poll the agent for their output.
    let line = format!("run --instances 2 -- {BUSYBOX} true");
    check("two_short_tasks", || bed.count(&counter, &line))
}

#[test]
fn launch_of_default_app_keeps_its_budget() -> Result<()> {
    let registry = Registry::start()?;
    let bed = Testbed::start()?;
    bed.create_app(&registry)?;
    let counter = bed.trace_agent()?;

    check("app_launch", || {
        let launch = bed.count(&counter, "app scale web 1 --wait")?;
        bed.count(&counter, "app scale web 0 --wait")?;
        Ok(launch)
    })
}

#[test]
fn replacement_of_default_app_keeps_its_budget() -> Result<()> {
    let registry = Registry::start()?;
    let bed = Testbed::start()?;
    bed.create_app(&registry)?;
    let counter = bed.trace_agent()?;
    bed.count(&counter, "app scale web 1 --wait")?;

    check("app_replacement", || bed.count(&counter, "app restart web --wait"))
}

#[test]
fn idle_agent_keeps_its_budget() -> Result<()> {
    let bed = Testbed::start()?;
    let counter = bed.trace_agent()?;
    calls::until_quiet(&counter)?;

    let idle = || {
        // Here the passing of time is the operation.
        std::thread::sleep(Duration::from_secs(1));
        Ok(calls::with_transfers(&counter.take_system_calls()?))
    };

    let mut floor = Floor::default();
    Operation::of_daemons("idle_agent_second")?.check(|| Ok(calls::summary(&floor.measure(idle)?)))
}

/// Compares two agents, because the fixed costs of a start depend on the machine.
#[test]
fn restart_keeps_its_budget_per_task() -> Result<()> {
    let mut small = cluster_with_tasks(RESTART_TASKS)?;
    let mut large = cluster_with_tasks(2 * RESTART_TASKS)?;
    let tracefs = Tracefs::mount()?;
    let mut small_floor = Floor::default();
    let mut large_floor = Floor::default();

    Operation::of_daemons("agent_restart_per_task")?.check(|| {
        let base = small_floor.measure(|| restart_agent(&mut small, &tracefs))?;
        let added = large_floor.measure(|| restart_agent(&mut large, &tracefs))?.above(&base);
        let per_task = calls::summary(&calls::divide(&added, RESTART_TASKS));

        // Background work races with the line `ready`, so the total varies.
        let rename = |name| if name == "system_calls" { "system_calls.rough" } else { name };
        Ok(per_task.iter().map(|(name, count)| (rename(name), count)).collect())
    })
}

fn cluster_with_tasks(count: u64) -> Result<Cluster> {
    let cluster = Cluster::start(Options::default())?;
    let line =
        format!("run --detach --user nobody --cpus 0.05 --instances {count} -- {BUSYBOX} sleep 1d");
    let output = cluster.mezzo(&words(&line))?;
    ensure!(output.status.success(), "the tasks did not start: {output:?}");
    Ok(cluster)
}

/// Returns the calls of a new agent until it serves.
fn restart_agent(cluster: &mut Cluster, tracefs: &Tracefs) -> Result<Counts> {
    cluster.kill_agent()?;
    // The new agent is a child of this process.
    let counter = tracefs.trace_system_calls(&[std::process::id().cast_signed()])?;
    cluster.start_agent_alone()?;
    counter.stop()?;

    let mut all = counter.take_system_calls()?;
    let agent = cluster.agent_pid().context("the agent is not running")?;
    let ready = all.iter().position(|call| call.thread_id == agent && call.writes_to_stdout());
    all.truncate(ready.context("the trace lacks the agent's line `ready`")?);

    // The agent does not wait for the thread that restores the eBPF maps.
    all.retain(|call| call.name != "bpf");
    Ok(calls::steady(&all))
}
