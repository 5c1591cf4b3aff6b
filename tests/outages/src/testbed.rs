//! Runs a cluster under load and injects outages into its masters.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mezzo_tests_harness::{Cluster, Daemon, Network, Options, Speed, Wait, retry, scaled_timeout};
use mezzo_tests_load::{Load, Tally};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::masters::{MASTERS, Masters};
use crate::partition::Partition;
use crate::registers::{OperationCounts, Registers};
use crate::registries::Registry;
use crate::schedule::{Outage, Step};

const AGENTS: usize = 2;
/// Index of the host that runs the framework and the registry clients. It comes after the hosts of
/// masters and agents.
const CLIENT_HOST: usize = MASTERS + AGENTS;
const HOSTS: usize = CLIENT_HOST + 1;

/// The resolution of the reported times.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for the cluster to recover from an outage, and for all tasks to end when the test stops.
const TIMEOUT_S: u64 = 120;
/// Number of times that a flapping link goes down and up.
const FLAPS: u64 = 5;
/// Number of attempts to compare the registries. Between attempts, the masters restart to catch up.
const COMPARISONS: usize = 5;

/// Measured recovery times, by kind of outage.
pub type Durations = BTreeMap<Outage, Vec<Duration>>;

/// The state of the outage test: the masters, the agents, the workload, and the measured recovery
/// times.
pub struct Testbed {
    // Drop order matters: each field is declared before the fields that it depends on.
    registers: Registers,
    load: Load,
    agents: Vec<Cluster>,
    masters: Masters,
    network: Arc<Network>,
    _directory: TempDir,
    /// The latest term that all masters agreed on.
    term: u64,
    /// Time from the start of an outage until a write issued after that start succeeded.
    pub time_to_serve: Durations,
    /// Time from the end of an outage until the cluster was healthy and tasks finished again.
    pub time_to_recover: Durations,
}

impl mezzo_tests_load::Testbed for Testbed {
    fn open(seed: u64) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("mezzo-outages-").tempdir();
        let directory = directory.context("cannot create a temporary directory")?;
        // Let all users enter the directory, because each task records its start in a file below it
        // (the witness file).
        std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755))?;

        let network = Arc::new(Network::new(HOSTS)?);
        let masters = Masters::start(Arc::clone(&network), directory.path())?;
        let addresses = Masters::addresses();
        let agent = |number: usize| {
            let mut agent = Cluster::prepare(Options::default())?;
            agent.set_master(&addresses);
            network.host(MASTERS + number).run(|| agent.start_agent_alone())?;
            Ok(agent)
        };
        let agents = (0..AGENTS).map(agent).collect::<Result<_>>()?;

        let mut load = Load::prepare(directory.path().join("load"), &addresses, seed)?;
        let registers = network.host(CLIENT_HOST).run(|| {
            load.start()?;
            let masters = (0..MASTERS).map(Masters::address).collect();
            anyhow::Ok(Registers::start(masters, seed))
        })?;

        let mut testbed = Testbed {
            registers,
            load,
            agents,
            masters,
            network,
            _directory: directory,
            term: 0,
            time_to_serve: Durations::new(),
            time_to_recover: Durations::new(),
        };
        testbed.until_healthy()?;
        Ok(testbed)
    }

    fn logs(&self) -> String {
        let agents: String = self.agents.iter().map(Cluster::logs).collect();
        self.masters.logs() + &agents + &self.load.logs()
    }

    fn files(&self) -> Vec<(PathBuf, String)> {
        let master = |number| (self.masters.log_path(number), format!("master-{number}.log"));
        let agent = |(number, agent): (usize, &Cluster)| {
            (agent.directory().join("agent.log"), format!("agent-{number}.log"))
        };
        let agents = self.agents.iter().enumerate().map(agent);
        (0..MASTERS).map(master).chain(agents).chain(self.load.files()).collect()
    }
}

impl Testbed {
    /// Starts and ends one outage. Checks that the cluster serves requests afterwards. If the
    /// cluster should tolerate this kind of outage, also checks that it serves requests during the
    /// outage.
    pub fn run_step(&mut self, step: &Step) -> Result<()> {
        let Step { outage, after_ms, min_duration_ms, follower_offset } = *step;
        // The two sleeps in this function are deliberate: they set the outage's random start time
        // and its length.
        std::thread::sleep(Duration::from_millis(after_ms));
        let leader = self.wait_for_leader()?;
        let follower = (leader + follower_offset) % MASTERS;

        let start = Instant::now();
        let moment = self.registers.now();
        self.begin_outage(outage, leader, follower).context("cannot inject the outage")?;
        if outage.is_tolerated() {
            self.wait("a majority to serve", |testbed| testbed.registers.served_since(moment))?;
            self.time_to_serve.entry(outage).or_default().push(start.elapsed());
        }
        std::thread::sleep(Duration::from_millis(min_duration_ms).saturating_sub(start.elapsed()));

        let end = Instant::now();
        let moment = self.registers.now();
        self.end_outage(outage, leader, follower).context("cannot end the outage")?;
        self.wait("the masters to serve again", |testbed| testbed.registers.served_since(moment))?;
        self.until_healthy()?;
        self.time_to_recover.entry(outage).or_default().push(end.elapsed());
        self.load.check_guarantees(false)
    }

    fn begin_outage(&mut self, outage: Outage, leader: usize, follower: usize) -> Result<()> {
        let directions_of = |partition: Partition| partition.directions(leader, follower, HOSTS);
        match outage {
            Outage::LeaderKilled => self.masters.kill(leader),
            Outage::MajorityKilled => {
                self.masters.kill(leader)?;
                self.masters.kill(follower)
            }
            Outage::LeaderStopped => self.masters.signal(leader, Signal::SIGSTOP),
            Outage::FollowerStopped => self.masters.signal(follower, Signal::SIGSTOP),
            Outage::Partition(Partition::LeaderFlapping) => {
                let directions = directions_of(Partition::LeaderFlapping);
                for flap in 1..=FLAPS {
                    self.network.cut(&directions)?;
                    std::thread::sleep(Duration::from_millis(300 * flap));
                    self.network.cut(&[])?;
                    std::thread::sleep(Duration::from_millis(50 * flap));
                }
                Ok(())
            }
            Outage::Partition(partition) => self.network.cut(&directions_of(partition)),
            Outage::LeaderSlow => self.masters.slow_down(leader, Speed::Slow),
            Outage::LeaderStuck => self.masters.slow_down(leader, Speed::Stuck),
            Outage::LeaderFull => self.masters.disk(leader).fill(),
            Outage::FollowerFull => self.masters.disk(follower).fill(),
        }
    }

    fn end_outage(&mut self, outage: Outage, leader: usize, follower: usize) -> Result<()> {
        match outage {
            Outage::LeaderKilled => self.masters.respawn(leader),
            Outage::MajorityKilled => {
                self.masters.respawn(leader)?;
                self.masters.respawn(follower)
            }
            Outage::LeaderStopped => self.masters.signal(leader, Signal::SIGCONT),
            Outage::FollowerStopped => self.masters.signal(follower, Signal::SIGCONT),
            Outage::Partition(_) => self.network.cut(&[]),
            Outage::LeaderSlow | Outage::LeaderStuck => {
                self.masters.speed_up(leader);
                Ok(())
            }
            Outage::LeaderFull => self.masters.disk(leader).free(),
            Outage::FollowerFull => self.masters.disk(follower).free(),
        }
    }

    /// Waits until all masters follow one leader and returns its index. Checks that the term never
    /// decreases.
    fn wait_for_leader(&mut self) -> Result<usize> {
        let mut elected = None;
        self.wait("all masters to follow one leader", |testbed| {
            elected = testbed.masters.leader();
            elected.is_some()
        })?;

        let (leader, status) = elected.context("the masters have no leader")?;
        ensure!(
            status.term >= self.term,
            "the leader's term {} is lower than the earlier term {}",
            status.term,
            self.term
        );
        self.term = status.term;
        Ok(leader)
    }

    /// Waits until there is one leader, all agents are connected to it, and a task finishes.
    fn until_healthy(&mut self) -> Result<()> {
        self.wait("all agents to connect to the leader", |testbed| {
            let leader = testbed.masters.leader();
            leader.is_some_and(|(_, status)| status.agents == AGENTS as u64)
        })?;
        self.load.read_journal()?;
        let before = self.load.finished();
        self.wait("a task to run to its end", |testbed| testbed.load.finished() > before)
    }

    fn wait(
        &mut self,
        description: &str,
        mut done: impl FnMut(&mut Testbed) -> bool,
    ) -> Result<()> {
        let wait = Wait { timeout: scaled_timeout(TIMEOUT_S), pause_max: POLL_INTERVAL };
        let outcome = wait.until(description, || match self.poll(&mut done) {
            Ok(false) => bail!("the condition does not hold"),
            outcome => Ok(outcome.map(drop)),
        });
        outcome.unwrap_or_else(|timeout| {
            let statuses = Vec::from_iter((0..MASTERS).map(|n| self.masters.query_status(n)));
            let unfinished = self.load.describe_unfinished();
            bail!("{timeout}; masters: {statuses:?}; tasks:\n  {unfinished}")
        })
    }

    /// Returns whether `done` holds. Fails if a guarantee is broken or a daemon has exited.
    fn poll(&mut self, mut done: impl FnMut(&mut Testbed) -> bool) -> Result<bool> {
        self.load.read_journal()?;
        if done(self) {
            return Ok(true);
        }

        self.registers.check()?;
        if let Some((number, status)) = self.masters.find_exited()? {
            bail!("master {number} exited unexpectedly with {status}");
        }
        for agent in &mut self.agents {
            if let Some(status) = agent.try_wait(Daemon::Agent)? {
                bail!("an agent exited unexpectedly with {status}");
            }
        }
        Ok(false)
    }

    /// Stops load and clients. Checks that all tasks are accounted for and all masters have the
    /// same registry.
    pub fn close(&mut self) -> Result<(Tally, OperationCounts)> {
        self.load.stop()?;
        self.wait("all tasks to end", |testbed| testbed.load.is_settled())?;
        self.load.check_guarantees(true)?;
        let counts = self.registers.close()?;

        retry("the cleanup", || {
            let leaks = Vec::from_iter(self.agents.iter().flat_map(Cluster::leaks));
            ensure!(leaks.is_empty(), "the cleanup left these behind:\n  {}", leaks.join("\n  "));
            Ok(())
        })?;

        check_one_leader_per_term(&self.masters.terms())?;
        // Stop the agents, because their reconnections would change the registry.
        self.agents.clear();
        self.check_same_registries()?;
        Ok((self.load.tally(), counts))
    }

    /// Stops the masters and checks that their stores hold the same registry. If the registries
    /// differ, restarts the masters and tries again, because a follower may just not have learned
    /// of the last commit yet.
    fn check_same_registries(&mut self) -> Result<()> {
        let mut difference = None;
        for _ in 0..COMPARISONS {
            for number in 0..MASTERS {
                self.masters.kill(number)?;
            }
            let read = |number| Registry::read(&self.masters.store(number));
            let registries = (0..MASTERS).map(read).collect::<Result<Vec<_>>>()?;
            difference = registries[1..].iter().find_map(|other| registries[0].difference(other));
            if difference.is_none() {
                return Ok(());
            }

            for number in 0..MASTERS {
                self.masters.respawn(number)?;
            }
            self.wait_for_leader()?;
        }
        bail!("the masters' registries differ: {}", difference.unwrap_or_default())
    }
}

/// Checks that no term had two leaders. `terms` lists the terms that each master led, in the order
/// of its log.
fn check_one_leader_per_term(terms: &[Vec<u64>]) -> Result<()> {
    let mut leaders = BTreeMap::new();
    for (number, terms) in terms.iter().enumerate() {
        ensure!(
            terms.is_sorted(),
            "the terms in which master {number} was leader decrease: {terms:?}"
        );
        for term in terms {
            if let Some(other) = leaders.insert(term, number) {
                bail!("masters {other} and {number} both began to lead in term {term}");
            }
        }
    }
    ensure!(!leaders.is_empty(), "no master logged that it became leader");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_two_leaders_in_one_term() {
        check_one_leader_per_term(&[vec![2, 5], vec![], vec![3, 4]])
            .expect("the terms should be accepted");
        check_one_leader_per_term(&[vec![2, 5], vec![5]])
            .expect_err("two leaders in one term should be rejected");
        check_one_leader_per_term(&[vec![2, 2]]).expect_err("a repeated term should be rejected");
        check_one_leader_per_term(&[vec![3, 2]]).expect_err("a decreasing term should be rejected");
        check_one_leader_per_term(&[vec![]])
            .expect_err("a run without a leader should be rejected");
    }
}
