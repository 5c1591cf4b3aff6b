//! `failover`: measures the downtime that clients see when the leader of a large cluster fails.
//!
//! The three masters and the frameworks are real. The agents are simulated and execute nothing.
//! They run at the lowest CPU priority, because real agents would have their own machines.
//!
//! - `tenants`: frameworks whose tasks fill the cluster.
//! - `probe`: a framework that records its first offer from each new leader.
//!
//! The cluster has twenty frameworks, a client that writes to the registry, and 40,000 agents with
//! 400,000 tasks. Each task has an address on the cluster network, which is `local`, because no
//! range has 40,000 subnets. All times start at the `kill -9` of the leader. In `host-loss` the
//! leader gets SIGSTOP instead, so the followers wait for the election timeout.
//!
//! The size of the cluster matters little, because each follower keeps the registry in memory. A
//! new leader visits only each framework, and each unreachable agent with its tasks. When the
//! leader's connections close, the followers stand for election in the order of their ids, so that
//! they do not split the vote. The helper `mezzo-memory` makes those connections close at once.

mod probe;
mod tenants;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mezzo_sdk::v1::WeightInfo;
use mezzo_tests_harness::{Masters, Wait, binary};
use nix::sys::signal::Signal;

use self::probe::{Probe, ROLE};
use self::tenants::Tenants;
use crate::conditions::Conditions;
use crate::launch;
use crate::result::{Goal, Measurement, Samples, Times};
use crate::simulators::{self, SimulatorOptions, Simulators};

struct Size {
    agents: u32,
    tasks_per_agent: u32,
    frameworks: usize,
    kills: usize,
    /// Number of simulated hangs of the leader (SIGSTOP).
    stops: usize,
}

const FULL: Size =
    Size { agents: 40_000, tasks_per_agent: 10, frameworks: 20, kills: 25, stops: 4 };
const QUICK: Size = Size { agents: 1_000, tasks_per_agent: 10, frameworks: 5, kills: 10, stops: 2 };
/// The size for a comparison of two builds, which has to fill two clusters.
const COMPARED: Size = Size { tasks_per_agent: 2, kills: 7, stops: 0, ..FULL };

/// Timeout for an election, and for all agents to reregister.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Resolution of the time until all agents are active.
const RESOLUTION: Duration = Duration::from_millis(10);
/// Timeout after which a call is retried, because it may have been redirected to a hung leader.
const CALL_TIMEOUT: Duration = Duration::from_millis(300);

/// # Errors
/// Masters or agents cannot be started, or no new leader is elected.
pub fn run(sizes: &launch::Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let size = if sizes.quick { &QUICK } else { &FULL };
    let result = launch::runtime()?.block_on(measure(size));
    for measurement in result.context("bench `failover` failed")? {
        report(measurement);
    }
    Ok(())
}

/// Compares the time to the first commit with that of the masters of the program `other`.
///
/// The clusters run one after the other, because even an idle cluster of this size would disturb
/// the other cluster. Both get this build's simulated agents: those of release 0.2 give their tasks
/// no addresses.
///
/// # Errors
/// Masters or agents cannot be started, or no new leader is elected.
pub fn compare(other: &Path, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let with = launch::runtime()?.block_on(commit_times_ms(&binary("mezzo")?))?;
    let without = launch::runtime()?.block_on(commit_times_ms(other))?;
    let samples = Samples { with, without };

    let subject = format!(
        "ms from kill -9 of the leader to a commit, with {} agents and {} tasks on each",
        COMPARED.agents, COMPARED.tasks_per_agent
    );
    let reference = format!("with {}", other.display());
    report(samples.ratio("failover/commit", Goal::AtMost(0.55), &subject, &reference)?);
    Ok(())
}

async fn commit_times_ms(program: &Path) -> Result<Vec<f64>> {
    let mut fixture = Fixture::start(program, &COMPARED).await?;
    let killed = fixture.kill_leaders(COMPARED.kills).await;
    let killed = killed.with_context(|| fixture.logs())?;

    let times_ms = Vec::from_iter(killed.iter().map(|times| times.commit.as_secs_f64() * 1e3));
    eprintln!("  {}: {times_ms:.1?} ms", program.display());
    Ok(times_ms)
}

async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let mut fixture = Fixture::start(&binary("mezzo")?, size).await?;
    let result = fixture.measure(size).await;
    result.with_context(|| fixture.logs())
}

struct Fixture {
    masters: Masters,
    agents: u32,
    tasks: u32,
    _simulators: Simulators,
    _tenants: Tenants,
    probe: Probe,
    directory: tempfile::TempDir,
    writes: u32,
}

/// Recovery times, measured from the moment the leader was killed.
struct RecoveryTimes {
    /// Time from the leader's failure until the first write succeeded.
    commit: Duration,
    /// Time until a framework that was subscribed before the failure received an offer from the new
    /// leader.
    offer: Duration,
    /// Time until all agents had reregistered.
    reregistration: Duration,
}

impl Fixture {
    async fn start(program: &Path, size: &Size) -> Result<Fixture> {
        let mut masters = Masters::prepare(3)?;
        masters.set_program(program.to_owned());
        let (name, value) = simulators::LARGE_PAGES;
        masters.set_variable(name, value);
        // Use a local network, because no range has enough subnets for all simulated agents.
        masters.set_flags(&["--cluster-network=local"]);
        masters.start_founders()?;
        let addresses = masters.addresses();
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;

        let mut tenants = Tenants::subscribe(&addresses, size.frameworks).await?;
        let agents = size.agents;
        let tasks = size.tasks_per_agent;
        eprintln!("  {agents} agents with {tasks} tasks each");
        // Reserve resources on each agent for the probe, the framework that times its first offer
        // after a failover. The probe launches no tasks, so even a full cluster has something to
        // offer it.
        let resources = format!("cpus:{tasks};mem:{tasks};cpus({ROLE}):1;mem({ROLE}):32");
        let options = SimulatorOptions {
            agents,
            resources: &resources,
            niceness: 19,
            ..SimulatorOptions::default()
        };
        let simulators = Simulators::start(&addresses, &options, directory.path())?;
        tenants.fill(agents as usize, tasks as usize).await?;

        let probe = Probe::subscribe(&addresses).await?;
        Ok(Fixture {
            masters,
            agents,
            tasks: agents * tasks,
            _simulators: simulators,
            _tenants: tenants,
            probe,
            directory,
            writes: 0,
        })
    }

    fn logs(&self) -> String {
        format!("logs: {}{}", self.masters.logs(), simulators::log(self.directory.path()))
    }

    async fn measure(&mut self, size: &Size) -> Result<Vec<Measurement>> {
        let conditions = Conditions::now()?;
        let killed = self.kill_leaders(size.kills).await?;

        eprintln!("  {} leaders stopped", size.stops);
        let mut stopped = Vec::new();
        for _ in 0..size.stops {
            stopped.push(self.stop_leader().await?);
        }

        let select_times =
            |select: fn(&RecoveryTimes) -> Duration| Times::from_iter(killed.iter().map(select));
        let commit = select_times(|gap| gap.commit);
        let offer = select_times(|gap| gap.offer);
        let reregistration = select_times(|gap| gap.reregistration);

        let state = format!(
            "{} agents and {} tasks on the cluster network",
            size.agents,
            size.agents * size.tasks_per_agent
        );
        let row = |name, value, unit, goal, note: String| Measurement {
            name,
            value,
            unit,
            goal,
            baseline: None,
            conditions: conditions.clone(),
            note,
        };

        let mut rows = Vec::new();
        let pairs = [
            (
                "failover/commit",
                "failover/commit-p99",
                &commit,
                35.0,
                "a write issued at that moment is committed and answered",
            ),
            (
                "failover/offer",
                "failover/offer-p99",
                &offer,
                50.0,
                "a previously connected framework receives an offer",
            ),
        ];
        for (median_name, p99_name, times, goal_ms, event) in pairs {
            let count = times.len();
            let note = format!(
                "median of {count} failovers: time from kill -9 of the leader until {event}; {state}"
            );
            rows.push(row(
                median_name,
                times.quantile_ms(0.5),
                "ms",
                Some(Goal::AtMost(goal_ms)),
                note,
            ));

            let note = format!(
                "99th percentile of the same failovers as the previous row; longest {:.1} ms",
                times.quantile_ms(1.0)
            );
            rows.push(row(
                p99_name,
                times.quantile_ms(0.99),
                "ms",
                Some(Goal::AtMost(250.0)),
                note,
            ));
        }

        let seconds = reregistration.quantile_ms(0.5) / 1e3;
        rows.push(row(
            "failover/agents",
            f64::from(size.agents) / seconds,
            "agents/s",
            None,
            format!("re-registration rate after a failover; time until all agents have re-registered with their \
                 tasks: {seconds:.2} s, median"),
        ));

        let stopped = Times::from_iter(stopped);
        rows.push(row(
            "failover/host-loss",
            stopped.quantile_ms(0.5),
            "ms",
            None,
            format!(
                "as failover/commit, but the leader is paused with SIGSTOP to simulate the loss of its machine: \
                 median of {} failovers, longest {:.0} ms; the election timeout is random, from 1 to 2 s",
                stopped.len(),
                stopped.quantile_ms(1.0),
            ),
        ));
        Ok(rows)
    }

    /// Waits until the cluster has settled, and then kills `count` leaders in turn.
    async fn kill_leaders(&mut self, count: usize) -> Result<Vec<RecoveryTimes>> {
        self.probe.wait_for_offer_after(Instant::now() - TIMEOUT).await?;
        self.wait_until_settled()?;

        eprintln!("  {count} leaders killed");
        let mut killed = Vec::new();
        for _ in 0..count {
            killed.push(self.kill_leader().await?);
        }
        Ok(killed)
    }

    async fn kill_leader(&mut self) -> Result<RecoveryTimes> {
        let leader = self.masters.leader()?;
        let failed_at = Instant::now();
        let writing = self.write(leader);
        self.masters.signal_and_wait(leader, Signal::SIGKILL)?;
        let commit = writing
            .await
            .context("the task that writes to the masters panicked or was cancelled")??
            .duration_since(failed_at);

        let offer = self.probe.wait_for_offer_after(failed_at).await?.duration_since(failed_at);
        self.wait_for_all_agents()?;
        let reregistration = failed_at.elapsed();

        self.masters.start_founder(leader)?;
        self.wait_until_settled()?;
        Ok(RecoveryTimes { commit, offer, reregistration })
    }

    async fn stop_leader(&mut self) -> Result<Duration> {
        let leader = self.masters.leader()?;
        let failed_at = Instant::now();
        self.masters.signal(leader, Signal::SIGSTOP)?;
        let written = self
            .write(leader)
            .await
            .context("the task that writes to the masters panicked or was cancelled")?;

        // Kill the old leader, which is still frozen by SIGSTOP, and start it again. This benchmark
        // does not measure what happens when a frozen leader resumes.
        self.masters.signal_and_wait(leader, Signal::SIGKILL)?;
        self.masters.start_founder(leader)?;
        self.wait_for_all_agents()?;
        self.wait_until_settled()?;
        Ok(written?.duration_since(failed_at))
    }

    /// Spawns a Tokio task that tries to set a role weight at each master other than
    /// `failed_leader`, until a write succeeds. The Tokio task returns the time of that success.
    fn write(&mut self, failed_leader: usize) -> tokio::task::JoinHandle<Result<Instant>> {
        self.writes += 1;
        let weight = f64::from(self.writes) + 0.5;
        let others = [1, 2].map(|next| self.masters.address((failed_leader + next) % 3).to_owned());

        tokio::spawn(async move {
            let deadline = Instant::now() + TIMEOUT;
            for address in others.iter().cycle() {
                let written = tokio::time::timeout(CALL_TIMEOUT, write(address, weight)).await;
                if matches!(written, Ok(Ok(()))) {
                    return Ok(Instant::now());
                }
                if Instant::now() > deadline {
                    bail!("nothing was committed for {} s: {written:?}", TIMEOUT.as_secs());
                }
            }
            bail!("no other master is available for the write")
        })
    }

    /// Waits until all agents are active on the leader.
    fn wait_for_all_agents(&mut self) -> Result<()> {
        self.wait_for_leader_metric("master/slaves_active", f64::from(self.agents))
    }

    fn wait_for_leader_metric(&mut self, metric: &str, value: f64) -> Result<()> {
        let wait = Wait { timeout: TIMEOUT, pause_max: RESOLUTION };
        let is_leader = |index: &usize| self.masters.metric(*index, "master/elected") == Some(1.0);
        wait.until(&format!("{metric} to reach {value}"), || {
            let leader = (0..3).find(is_leader).context("no master leads")?;
            let found = self.masters.metric(leader, metric);
            ensure!(found == Some(value), "the last value was {found:?}");
            Ok(())
        })
    }

    /// Waits until the leader reports all tasks as running, and all masters have recovered the log.
    fn wait_until_settled(&mut self) -> Result<()> {
        self.wait_for_leader_metric("master/tasks_running", f64::from(self.tasks))?;
        self.masters.wait("all masters to recover the log", |masters| {
            let is_recovered =
                |index| masters.metric(index, "registrar/log/recovered") == Some(1.0);
            (0..3).all(is_recovered).then_some(())
        })
    }
}

async fn write(address: &str, weight: f64) -> Result<()> {
    let master = mezzo_sdk::Master::connect(address).await?;
    let weight = WeightInfo { weight, role: Some("failover".to_owned()) };
    Ok(master.update_weights(vec![weight]).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_is_survived_and_timed() {
        let size = Size { agents: 20, tasks_per_agent: 2, frameworks: 2, kills: 2, stops: 1 };
        let runtime = tokio::runtime::Runtime::new().expect("the runtime should start");
        let rows = runtime.block_on(measure(&size)).expect("the benchmark should succeed");
        assert_eq!(rows.len(), 6);
        assert!(rows.iter().all(|row| row.value > 0.0));
    }
}
