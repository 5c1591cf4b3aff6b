//! Runs a cluster under load and kills its processes.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mezzo_fault_points::POINTS;
use mezzo_tests_harness::{Cluster, Daemon, Options, Wait};
use mezzo_tests_load::{Load, Random, Tally};
use tempfile::TempDir;

use crate::nested::{self, NestedLoad};
use crate::schedule::{Fault, Step, Target, Trap};

/// Short, so that calls reach a restarted daemon before its next kill.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for a task to end after a kill, and for all tasks to end when the test stops.
pub const TIMEOUT: Duration = Duration::from_secs(120);
pub const WAIT: Wait = Wait { timeout: TIMEOUT, pause_max: POLL_INTERVAL };
/// Time that a daemon gets to reach the enabled fault point, a place in its code where it kills
/// itself. After that time, the test kills the process.
const FAULT_POINT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The state of the kill test: the cluster, the workload that runs on it, and the number of kills
/// so far.
pub struct Testbed {
    /// Directory for the file `seen`, in which the daemons list the fault points that they have
    /// reached.
    directory: TempDir,
    load: Load,
    pub nested: NestedLoad,
    cluster: Cluster,
    /// Random number generator that picks the container to kill. The kill schedule cannot pick it
    /// in advance, because it does not know which containers will be running.
    random: Random,
    pub kills: u32,
    /// Number of processes that killed themselves at a fault point, as opposed to being killed by
    /// the test.
    pub fault_point_kills: u32,
    traps_armed: u32,
    /// True if the agent may exit once without failing the test. The agent can exit if a fault
    /// point kills `mezzo-launcher` while the agent is starting.
    agent_may_exit: bool,
}

impl mezzo_tests_load::Testbed for Testbed {
    fn open(seed: u64) -> Result<Self> {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let seen = directory.path().join("seen");
        let variable = ("MEZZO_FAULT_POINTS_SEEN".to_owned(), seen.display().to_string());
        let cluster = Cluster::start(Options {
            environment: vec![variable],
            agent_flags: vec!["--allow-standalone-containers".to_owned()],
            ..Options::default()
        })?;
        let load = Load::prepare(cluster.directory().join("load"), cluster.address(), seed)?;
        let mut testbed = Testbed {
            directory,
            load,
            nested: NestedLoad::default(),
            cluster,
            random: Random::new(seed, u64::MAX),
            kills: 0,
            fault_point_kills: 0,
            traps_armed: 0,
            agent_may_exit: false,
        };

        testbed.load.start()?;
        testbed.until_another_task_ends()?;
        // Only the long-running tasks are resized, and the first kills may end them all.
        testbed.wait("the first resize", |_| {
            let reached = std::fs::read_to_string(&seen).unwrap_or_default();
            fault_points()
                .filter(|name| name.contains(".resize."))
                .all(|name| reached.contains(name))
        })?;

        let agent = testbed.cluster.agent_address();
        testbed.nested.start(
            agent,
            Load::long_running_task(),
            &testbed.load.path("nested"),
            seed,
        )?;
        testbed.wait("the first container in a task", |testbed| {
            testbed.nested.ledger().tally.completed_in_task > 0
        })?;
        Ok(testbed)
    }

    fn logs(&self) -> String {
        self.cluster.logs() + &self.load.logs()
    }

    fn files(&self) -> Vec<(PathBuf, String)> {
        let base = self.cluster.directory();
        let logs = ["master.log", "agent.log", "run/launcher.log"];
        let cluster_logs = logs.map(|name| (base.join(name), name.replace("run/", "")));
        cluster_logs.into_iter().chain(self.load.files()).collect()
    }
}

impl Testbed {
    /// Executes one step of the schedule and checks the result.
    pub fn run_step(&mut self, step: &Step) -> Result<()> {
        match &step.fault {
            Fault::Timed { targets, after_ms } => {
                // The schedule picks a random delay, so that kills hit the processes at different
                // stages of their work.
                std::thread::sleep(Duration::from_millis(*after_ms));
                for target in targets {
                    self.kill(*target)?;
                }
                self.respawn(&[])?;
            }
            Fault::Point { trap } => self.trigger(*trap)?,
        }

        if step.awaits_recovery {
            self.until_another_task_ends()?;
        }
        self.nested.check_guarantees()?;
        self.load.check_guarantees(false)
    }

    fn kill(&mut self, target: Target) -> Result<()> {
        let killed = match target {
            Target::Master => self.kill_daemon(Daemon::Master)?,
            Target::Agent => self.kill_daemon(Daemon::Agent)?,
            Target::Launcher => self.cluster.kill_launcher()?,
            Target::Zygote => self.cluster.kill_zygote()?,
            Target::Init => {
                let inits = self.cluster.inits();
                match self.random.choose(&inits) {
                    Some(init) => {
                        self.load.expect_init_kill(&init.task);
                        self.nested.ledger().killed_inits.insert(init.task.clone());
                        self.cluster.kill_init(init)?
                    }
                    None => false,
                }
            }
            Target::Framework => self.load.kill()?,
        };

        if killed {
            self.count_kill(target);
        }
        Ok(())
    }

    fn count_kill(&mut self, target: Target) {
        self.kills += 1;
        match target {
            Target::Agent => self.nested.ledger().agent_kills += 1,
            Target::Launcher | Target::Zygote => self.nested.ledger().launcher_kills += 1,
            Target::Master | Target::Init | Target::Framework => {}
        }
    }

    fn kill_daemon(&mut self, daemon: Daemon) -> Result<bool> {
        let running = self.cluster.try_wait(daemon)?.is_none();
        match daemon {
            Daemon::Master => self.cluster.kill_master()?,
            Daemon::Agent => self.cluster.kill_agent()?,
        }
        Ok(running)
    }

    /// Restarts the master, the agent and the framework if they are not running. The launcher needs
    /// no restart here, because the agent restarts it.
    fn respawn(&mut self, environment: &[(&str, &str)]) -> Result<()> {
        for daemon in [Daemon::Master, Daemon::Agent] {
            if self.cluster.try_wait(daemon)?.is_some() {
                self.cluster.respawn(daemon, environment)?;
            }
        }
        if !self.load.is_started() {
            self.load.start()?;
        }
        Ok(())
    }

    /// Restarts a daemon with a fault point enabled, and waits until the process reaches that point
    /// and kills itself.
    fn trigger(&mut self, trap: Trap) -> Result<()> {
        let target = trap.target;
        let daemon = match target {
            Target::Master => Daemon::Master,
            _ => Daemon::Agent,
        };
        self.agent_may_exit = target == Target::Launcher;
        if target == Target::Launcher {
            self.kill(Target::Launcher)?;
        }
        self.kill(if daemon == Daemon::Master { Target::Master } else { Target::Agent })?;

        self.traps_armed += 1;
        // A process kills itself at the fault point only if it can delete this file. So at most one
        // process dies, and a missing file shows that the fault point fired.
        let token = self.load.path(&format!("trap.{}", self.traps_armed));
        File::create(&token).context("cannot create the fault point's token file")?;
        let points = format!("{}=kill@{}", trap.point, trap.hit);
        let token_path = token.display().to_string();
        self.respawn(&[("MEZZO_FAULT_POINTS", &points), ("MEZZO_FAULT_POINTS_ONCE", &token_path)])?;

        let deadline = Instant::now() + FAULT_POINT_TIMEOUT;
        while token.exists()
            && Instant::now() < deadline
            && self.cluster.try_wait(daemon)?.is_none()
        {
            std::thread::sleep(POLL_INTERVAL);
        }

        if std::fs::remove_file(&token).is_err() {
            self.count_kill(target);
            self.fault_point_kills += 1;
        } else {
            self.kill(target)?;
        }

        if target != Target::Launcher {
            // Make sure that the daemon is dead before restarting it. It may have hit the fault
            // point but not exited yet.
            self.kill_daemon(daemon)?;
        }
        self.respawn(&[])
    }

    /// Waits until at least one more task has ended.
    fn until_another_task_ends(&mut self) -> Result<()> {
        self.load.read_journal()?;
        let before = self.load.ended();
        self.wait("a task to end", |testbed| testbed.load.ended() > before)
    }

    fn wait(&mut self, description: &str, done: impl Fn(&Self) -> bool) -> Result<()> {
        let outcome = WAIT.until(description, || match self.poll(&done) {
            Ok(false) => bail!("the condition does not hold"),
            outcome => Ok(outcome.map(drop)),
        });
        outcome.unwrap_or_else(|timeout| {
            let unfinished = self.load.describe_unfinished();
            bail!("{timeout}; unfinished tasks and violations:\n  {unfinished}")
        })
    }

    /// Returns whether `done` holds. Fails if a guarantee is broken or a daemon has exited.
    fn poll(&mut self, done: impl Fn(&Self) -> bool) -> Result<bool> {
        self.load.read_journal()?;
        self.nested.check_guarantees()?;
        if done(self) {
            return Ok(true);
        }

        for daemon in [Daemon::Master, Daemon::Agent] {
            let Some(status) = self.cluster.try_wait(daemon)? else { continue };
            if daemon == Daemon::Agent && std::mem::take(&mut self.agent_may_exit) {
                self.cluster.respawn(daemon, &[])?;
            } else {
                bail!("the {daemon:?} exited unexpectedly with {status}");
            }
        }
        Ok(false)
    }

    /// Stops the load and checks that all tasks are accounted for and nothing has leaked.
    pub fn close(&mut self) -> Result<Tally> {
        self.nested.ledger().is_stopping = true;
        self.wait("all nested containers to end", |testbed| testbed.nested.is_settled())?;
        self.until_no_leaks(nested::leaks)?;

        self.load.stop()?;
        self.wait("all tasks to end", |testbed| testbed.load.is_settled())?;
        self.load.check_guarantees(true)?;
        self.until_no_leaks(Cluster::leaks)?;

        let containers = self.nested.ledger().tally.launched;
        let tally = self.load.tally();
        let sandboxes = self.cluster.sandboxes().len();
        ensure!(
            sandboxes <= tally.launched + tally.groups + containers,
            "found {sandboxes} sandboxes, but only {} tasks, {} groups and {containers} other containers were launched",
            tally.launched,
            tally.groups
        );
        Ok(tally)
    }

    fn until_no_leaks(&mut self, leaks: fn(&Cluster) -> Vec<String>) -> Result<()> {
        self.wait("the cleanup", |testbed| leaks(&testbed.cluster).is_empty()).with_context(|| {
            format!("the cleanup left these behind:\n  {}", leaks(&self.cluster).join("\n  "))
        })
    }

    /// Returns the fault points that no daemon has reached.
    pub fn unreached_fault_points(&self) -> Vec<&'static str> {
        let seen = std::fs::read_to_string(self.directory.path().join("seen")).unwrap_or_default();
        let seen: BTreeSet<&str> = seen.lines().collect();
        fault_points().filter(|name| !seen.contains(name)).collect()
    }
}

/// Returns the fault points that the load can reach. The load has no revocable tasks, because an
/// eviction would look like a lost task; the end-to-end tests in `lending` kill the agent at those
/// points. `images::views` does the same for views.
pub(crate) fn fault_points() -> impl Iterator<Item = &'static str> {
    let names = POINTS.iter().map(|point| point.name);
    names.filter(|name| !name.starts_with("agent.revocable.") && !name.starts_with("agent.view."))
}
