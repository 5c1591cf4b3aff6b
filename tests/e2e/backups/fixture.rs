//! A cluster that `mezzo cluster` has set up with default settings, a storage, and a developer.

use std::net::Ipv4Addr;
use std::process::{Child, Output};

use anyhow::{Context, Result, bail, ensure};
use mezzo_apps_model::api::Volume;
use mezzo_apps_model::backup::{Backup, Operation, OperationPhase};
use mezzo_backups::{Snapshot, SnapshotId};
use mezzo_tests_harness::{
    BackupTools, JoinedCluster, Machine, Registry, S3Server, output_of, retry,
};

use super::ledgers::{Ledgers, Window};
use crate::clients::json::parse_as_api;
use crate::comparisons::engine::build_image;

const LEDGERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/backups/ledgers");

/// The services of the project `books`.
pub(super) const ALL_LEDGERS: &[&str] = &["ring", "sqlite", "postgres"];
/// Enough for the tests of errors. An agent needs several seconds to unpack PostgreSQL.
pub(super) const SMALL_LEDGERS: &[&str] = &["ring", "sqlite"];

pub(super) struct Fixture {
    /// The laptop of a developer with the role `shop`.
    pub(super) laptop: Machine,
    pub(super) agents: Vec<Machine>,
    pub(super) cluster: JoinedCluster,
    pub(super) s3: S3Server,
    pub(super) s3_machine: Machine,
    pub(super) registry: Registry,
    /// The full name of the image with the ledgers `ring` and `sqlite`.
    pub(super) image: String,
}

impl Fixture {
    /// Runs `test` on a new cluster with one master and this many `agents`. No task may be frozen
    /// afterwards. An error describes the state of the cluster.
    pub(super) fn with(agents: usize, test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mut fixture = Self::start()?;
        for _ in 0..agents {
            let machine = fixture.cluster.machine()?;
            fixture.add_agent(machine)?;
        }

        let outcome = test(&mut fixture).and_then(|()| fixture.check_nothing_is_frozen());
        outcome.with_context(|| fixture.diagnosis())
    }

    fn start() -> Result<Self> {
        let tools = BackupTools::install()?;
        let registry = Registry::start()?;
        let image = registry.push_busybox("ledgers", &format!("bash '{LEDGERS}/image.sh'"), &[])?;

        let mut cluster = JoinedCluster::init(&[])?;
        tools.supply(&mut cluster);
        let s3_machine = cluster.machine()?;
        let s3 = S3Server::start_on(&tools, &s3_machine)?;

        let mut laptop = cluster.add_user("ann", &["--role", "shop"])?;
        laptop.set_variable("LEDGERS_IMAGE", &image);
        Ok(Self { laptop, agents: Vec::new(), cluster, s3, s3_machine, registry, image })
    }

    pub(super) fn add_agent(&mut self, machine: Machine) -> Result<()> {
        self.registry.serve_to(&machine)?;
        let token = self.cluster.token(&["agent"])?;
        self.agents.push(self.cluster.join_machine(machine, &token, &[])?);
        Ok(())
    }

    /// Returns the master's machine, whose commands act as an administrator.
    pub(super) fn operator(&self) -> &Machine {
        &self.cluster.first
    }

    /// Returns the position of an agent in [`agents`](Self::agents).
    pub(super) fn index_of(&self, host: Ipv4Addr) -> Result<usize> {
        let index = self.agents.iter().position(|agent| agent.ip() == host);
        index.with_context(|| format!("{host} is not an agent"))
    }

    /// Sets the storage of the role `shop`, and returns the password of its backups.
    pub(super) fn set_storage(&self) -> Result<String> {
        Ok(self.laptop.script(&self.s3.storage_command("shop"))?.trim().to_owned())
    }

    /// Applies the project `books`, and waits for the commits of its `services`.
    pub(super) fn deploy(&mut self, services: &[&str]) -> Result<Ledgers> {
        if services.contains(&"postgres") {
            let image = self.registry.push_from(&build_image("postgres"), "postgres")?;
            self.laptop.set_variable("POSTGRES_IMAGE", &image);
            self.laptop.set_variable("COMPOSE_PROFILES", "postgres");
        }

        self.run(&format!("app apply -f '{LEDGERS}/compose.yaml' --wait"))?;
        self.ledgers("books", services)
    }

    /// Waits for the commits of the `services` of a project in the role `shop`.
    pub(super) fn ledgers(&self, project: &str, services: &[&str]) -> Result<Ledgers> {
        let apps = services.iter().map(|service| format!("/shop/{project}/{service}"));
        Ledgers::wait_for(&Vec::from_iter(apps), &self.agents)
    }

    /// Adds a file of random bytes, which never changes, to the volume `ring`.
    pub(super) fn add_ballast(&self, bytes: u64) -> Result<()> {
        self.exec(&format!("head -c {bytes} /dev/urandom >/data/ballast")).map(drop)
    }

    /// Runs a shell script without single quotes in the container of the ledger `ring`.
    pub(super) fn exec(&self, script: &str) -> Result<String> {
        self.run(&format!("app exec books/ring -- sh -ec '{script}'"))
    }

    /// Runs a `mezzo` command as the developer, in a shell. Returns its stdout.
    pub(super) fn run(&self, command: &str) -> Result<String> {
        self.laptop.script(&format!("mezzo {command}"))
    }

    /// Starts a command of the developer that waits for the operation on one set. Spaces separate
    /// the arguments.
    pub(super) fn begin(&self, command: &str) -> Result<Client> {
        let command = format!("{command} --wait --output json");
        Ok(Client(self.laptop.spawn(&Vec::from_iter(command.split(' ')))?))
    }

    /// Like [`begin`](Self::begin), and waits for the success.
    pub(super) fn complete(&self, command: &str) -> Result<Operation> {
        self.begin(command)?.success().with_context(|| format!("mezzo {command}"))
    }

    /// Backs up the app or project `name`, whose `ledgers` must keep running.
    pub(super) fn back_up(&self, name: &str, ledgers: &Ledgers) -> Result<(Backup, Window)> {
        ledgers.during(|| {
            let operation = self.complete(&format!("app backup {name}"))?;
            operation.backup.context("the operation names no snapshot")
        })
    }

    /// Returns the snapshots of the project `books`, oldest first.
    pub(super) fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let stdout = self.run("app backups books --output json")?;
        Ok(serde_json::from_value(parse_as_api(stdout.as_bytes())?)?)
    }

    /// Returns the ids of the [`snapshots`](Self::snapshots).
    pub(super) fn snapshot_ids(&self) -> Result<Vec<SnapshotId>> {
        Ok(self.snapshots()?.into_iter().map(|snapshot| snapshot.id).collect())
    }

    /// Returns the volumes of the role `shop`, in the order of their ids.
    pub(super) fn volumes(&self) -> Result<Vec<Volume>> {
        let stdout = self.run("app volumes ls --output json")?;
        let mut volumes: Vec<Volume> = serde_json::from_value(parse_as_api(stdout.as_bytes())?)?;
        volumes.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(volumes)
    }

    /// Waits until the cluster has only these `volumes`, which must be current. The masters' list
    /// also shows a volume that the scheduler has forgotten.
    pub(super) fn wait_for_only(&self, volumes: &[Volume]) -> Result<()> {
        retry("the former volumes", || {
            let found = self.volumes()?;
            let is_same = |(a, b): (&Volume, &Volume)| a.id == b.id && a.state.is_current();
            let are_same = found.len() == volumes.len() && found.iter().zip(volumes).all(is_same);
            ensure!(are_same, "the scheduler has {found:#?}");

            let rows = self.operator().rows(&["volumes"])?;
            ensure!(rows.len() == volumes.len(), "the masters have {rows:#?}");
            Ok(())
        })
    }

    pub(super) fn check_nothing_is_frozen(&self) -> Result<()> {
        let frozen = Vec::from_iter(self.agents.iter().flat_map(Machine::frozen_cgroups));
        ensure!(frozen.is_empty(), "these cgroups are frozen: {frozen:?}");
        Ok(())
    }

    fn diagnosis(&self) -> String {
        let operations = self.run("app operations /shop --output json");
        let machines = [self.operator()].into_iter().chain(&self.agents);
        let cluster = self.operator().diagnosis(machines);
        format!("{cluster}operations: {}", operations.unwrap_or_else(|error| error.to_string()))
    }
}

/// A command that waits for the operation on one set.
pub(super) struct Client(Child);

impl Client {
    /// Waits for the command, which must succeed.
    pub(super) fn success(self) -> Result<Operation> {
        let Output { status, stdout, stderr } = output_of(self.0)?;
        ensure!(status.success(), "{}", String::from_utf8_lossy(&stderr));

        let mut operations: Vec<Operation> = serde_json::from_value(parse_as_api(&stdout)?)?;
        match operations.as_slice() {
            [Operation { phase: OperationPhase::Succeeded, .. }] => Ok(operations.remove(0)),
            _ => bail!("expected one successful operation, found {operations:#?}"),
        }
    }

    /// Waits for the command, which must exit with 1 and print `text`.
    pub(super) fn failure(self, text: &str) -> Result<()> {
        check_failure(&output_of(self.0)?, text)
    }
}

/// Fails unless a command has exited with 1, and its stderr contains `text`.
pub(super) fn check_failure(output: &Output, text: &str) -> Result<()> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let is_expected = output.status.code() == Some(1) && stderr.contains(text);
    ensure!(is_expected, "expected a failure with {text:?}, found {}: {stderr}", output.status);
    Ok(())
}
