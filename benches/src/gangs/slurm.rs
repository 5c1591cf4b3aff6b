//! A controller and nodes of Slurm.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, output, retry};
use tempfile::TempDir;

use crate::rivals::daemon::Daemon;
use crate::rivals::system::SHELL;

pub const SETUP: &str = "Debian's Slurm, without isolation of tasks and without accounting";

const CONFIG: &str = "slurm.conf";
/// Runs the service with which all daemons and clients authenticate. `$0` is the shared directory.
const MUNGE: &str = r#"cd "$0" && mungekey --keyfile=key &&
    exec munged --foreground --force --socket=munge --key-file=key --pid-file=pid --seed-file=seed"#;

/// Dropping the cluster ends its processes and removes its files.
pub struct Slurm<'a> {
    controller: &'a Machine,
    node_count: usize,
    daemons: Vec<Daemon>,
    /// The settings and the state of all daemons.
    directory: TempDir,
}

impl<'a> Slurm<'a> {
    /// Starts the daemons, and waits until all nodes are idle.
    pub fn start(controller: &'a Machine, nodes: &[Machine]) -> Result<Self> {
        let directory = Daemon::directory()?;
        let mut slurm =
            Slurm { controller, node_count: nodes.len(), daemons: Vec::new(), directory };
        slurm.configure(nodes)?;

        let shared = slurm.directory.path().to_string_lossy().into_owned();
        slurm.start_daemon(controller, "sh", &["-c", MUNGE, &shared])?;
        retry("munged", || slurm.call("munge", &["--no-input", "--socket=munge"]))?;

        slurm.start_daemon(controller, "slurmctld", &["-D"])?;
        for (index, node) in nodes.iter().enumerate() {
            slurm.start_daemon(node, "slurmd", &["-D", "-N", &node_name(index)])?;
        }
        slurm.wait_until_idle()?;
        Ok(slurm)
    }

    /// Submits a batch job that runs `script` on each node. The job waits in the queue, like a run
    /// of Mezzo.
    pub fn sbatch(&self, script: &str) -> Result<()> {
        let step = format!("srun {SHELL} -c '{script}'");
        self.call("sbatch", &[&self.all_nodes(), "--wrap", &step]).map(drop)
    }

    /// Like [`sbatch`](Self::sbatch), as an interactive job, which ends with its client.
    pub fn srun(&self, script: &str) -> Result<()> {
        self.call("srun", &[&self.all_nodes(), SHELL, "-c", script]).map(drop)
    }

    pub fn wait_until_idle(&self) -> Result<()> {
        let outcome = retry("idle nodes", || {
            let states = self.call("sinfo", &["--noheader", "--Node", "--format=%T"])?;
            let idle_count = states.lines().filter(|state| *state == "idle").count();
            ensure!(idle_count == self.node_count, "the states are {states:?}");
            Ok(())
        });
        outcome.with_context(|| Vec::from_iter(self.daemons.iter().map(Daemon::logs)).join("\n\n"))
    }

    fn all_nodes(&self) -> String {
        format!("--nodes={}", self.node_count)
    }

    fn configure(&self, nodes: &[Machine]) -> Result<()> {
        let path = self.directory.path();
        let shared = path.display();
        let mut lines = vec![
            "ClusterName=bench".to_owned(),
            format!("SlurmctldHost=localhost({})", self.controller.ip()),
            format!("AuthInfo=socket={shared}/munge"),
            format!("StateSaveLocation={shared}/state"),
            format!("SlurmctldPidFile={shared}/controller.pid"),
            format!("SlurmdSpoolDir={shared}/%n"),
            format!("SlurmdPidFile={shared}/%n.pid"),
            // The default needs the machine's cgroups, which a `Daemon` cannot reach.
            "ProctrackType=proctrack/linuxproc".to_owned(),
            // By default, a batch job waits until the scheduler's last pass is 3 s old. That would
            // punish Slurm for the previous round.
            "SchedulerParameters=batch_sched_delay=0".to_owned(),
            "PartitionName=all Nodes=ALL Default=YES".to_owned(),
        ];

        for (index, node) in nodes.iter().enumerate() {
            let name = node_name(index);
            lines.push(format!("NodeName={name} NodeAddr={}", node.ip()));
            fs::create_dir(path.join(name)).context("cannot create the directory of a node")?;
        }

        // `slurmd` exits if it has to detect the version of cgroups, and finds no hierarchy.
        fs::write(path.join("cgroup.conf"), "CgroupPlugin=cgroup/v1\n")
            .and_then(|()| fs::write(path.join(CONFIG), lines.join("\n") + "\n"))
            .context("cannot write the settings of Slurm")
    }

    fn start_daemon(&mut self, machine: &Machine, program: &str, arguments: &[&str]) -> Result<()> {
        let command = self.command(program, arguments);
        let daemon = machine.host().run(|| Daemon::start(&command, Daemon::directory()?))?;
        self.daemons.push(daemon);
        Ok(())
    }

    /// Runs a client on the controller's machine, and returns its stdout.
    fn call(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let mut command = self.command(program, arguments);
        command.current_dir(self.directory.path());

        let output = self.controller.host().run(|| output(&mut command))?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program} {arguments:?} failed: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(arguments).env("SLURM_CONF", self.directory.path().join(CONFIG));
        command
    }
}

fn node_name(index: usize) -> String {
    format!("node{index}")
}
