//! Measures the cost of authentication, authorization and TLS. Compares an open master with a
//! master that uses client certificates and ACLs.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_sdk::{Identity, IdentityFlags, Master, Transport};
use mezzo_tests_harness::binary;
use tempfile::TempDir;

use super::fixture::Fixture;
use super::load::{Load, TaskDuration};
use super::pollers::run_batch;
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement};

pub struct Size {
    pub agents: u32,
    pub rounds: usize,
    /// Number of tasks per round.
    pub tasks: usize,
    /// Number of API calls in each of a round's two series: with a new connection per call, and on
    /// a single connection.
    pub calls: usize,
}

const FRAMEWORKS: usize = 10;
/// ACLs of the secured master. Only the last `run_tasks` rule matches, so all rules are evaluated.
const ACLS: &str = r#"{
    "permissive": false,
    "register_frameworks": [{"principals": {"values": ["bench"]}, "roles": {"type": "ANY"}}],
    "run_tasks": [
        {"principals": {"values": ["web"]}, "users": {"values": ["www"]}},
        {"principals": {"values": ["db"]}, "users": {"values": ["postgres"]}},
        {"principals": {"values": ["bench"]}, "users": {"values": ["nobody"]}}
    ],
    "register_agents": [{"principals": {"values": ["bench"]}, "agents": {"type": "ANY"}}],
    "view_roles": [{"principals": {"values": ["bench"]}, "roles": {"type": "ANY"}}]
}"#;

/// One of the two compared masters (open or secured), with the credentials and the load generator
/// for that master.
struct Side {
    fixture: Fixture,
    identity: Identity,
    load: Load,
}

impl Side {
    async fn new(fixture: Fixture, identity: Identity, size: &Size) -> Result<Side> {
        let frameworks =
            Load::subscribe_as(identity.clone(), fixture.address(), FRAMEWORKS, TaskDuration::Zero);
        let mut side = Side { load: frameworks.await?, fixture, identity };
        side.fixture.start_agents(size.agents, "cpus:16;mem:16384")?;
        run_batch(&mut side.load, size.tasks).await?;
        Ok(side)
    }

    async fn connect(&self) -> Result<Master> {
        let identity = self.identity.clone();
        Ok(Master::connect_as(identity, Transport::Grpc, self.fixture.address()).await?)
    }

    /// Makes `calls` API calls with a new connection for each, then `calls` API calls on a single
    /// connection. Returns the seconds that each series took.
    async fn time_calls(&self, calls: usize) -> Result<[f64; 2]> {
        let begin = Instant::now();
        for _ in 0..calls {
            self.connect().await?.weights().await?;
        }
        let per_connection_seconds = begin.elapsed().as_secs_f64();
        let master = self.connect().await?;
        let begin = Instant::now();
        for _ in 0..calls {
            master.weights().await?;
        }
        Ok([per_connection_seconds, begin.elapsed().as_secs_f64()])
    }
}

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let keys = Keys::for_principal("bench")?;
    let mut unsecured = Side::new(Fixture::start()?, Identity::default(), size).await?;
    let fixture = Fixture::start_with(keys.master_flags(), keys.agent_flags())?;
    let mut secured = Side::new(fixture, keys.identity()?, size).await?;

    let conditions = Conditions::now()?;
    let mut rounds: [[Vec<f64>; 2]; 3] = Default::default();
    for round in 0..size.rounds {
        let mut sides = [(&mut secured, 0), (&mut unsecured, 1)];
        // Alternate the order, because the second run benefits from warm caches.
        sides.rotate_left(round % 2);
        for (side, index) in sides {
            rounds[0][index].push(run_batch(&mut side.load, size.tasks).await?.as_secs_f64());
            let [connections, calls] = side.time_calls(size.calls).await?;
            rounds[1][index].push(connections);
            rounds[2][index].push(calls);
        }
    }

    unsecured.load.shutdown().await?;
    secured.load.shutdown().await?;

    let Size { agents, rounds: count, tasks, calls } = size;
    let rows = [
        (
            "api/secured-launches",
            Some(Goal::AtMost(1.1)),
            format!(
                "{tasks} tasks of {FRAMEWORKS} frameworks on {agents} simulated agents, timed from the first ACCEPT \
                 to the last TASK_FINISHED"
            ),
        ),
        (
            "api/secured-connections",
            None,
            format!("{calls} sequential connections with one call each"),
        ),
        ("api/secured-calls", None, format!("{calls} sequential calls on one connection")),
    ];

    let row = |([secured, unsecured], (name, goal, workload)): ([Vec<f64>; 2], (_, _, String))| {
        Measurement {
            name,
            value: Baseline::paired(&secured, &unsecured).ratio,
            unit: "x",
            goal,
            baseline: None,
            conditions: conditions.clone(),
            note: format!(
                "slowdown from TLS, client certificates and ACLs; workload: {workload}; median of {count} rounds, each of \
             which measures both cases"
            ),
        }
    };
    Ok(rounds.into_iter().zip(rows).map(row).collect())
}

/// An ACL file, and one loopback certificate that all processes share.
pub struct Keys {
    directory: TempDir,
    certificate_file: String,
    key_file: String,
}

impl Keys {
    pub fn for_principal(principal: &str) -> Result<Keys> {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let mut mezzo = Command::new(binary("mezzo")?);
        mezzo
            .args(["certs", principal, "--host", "127.0.0.1,master.mezzo,marathon.mezzo", "--dir"])
            .arg(directory.path());
        let output = mezzo.output().context("cannot run mezzo certs")?;
        ensure!(
            output.status.success(),
            "`mezzo certs` failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );

        std::fs::write(directory.path().join("acls"), ACLS).context("cannot write the ACLs")?;
        Ok(Keys {
            directory,
            certificate_file: format!("{principal}.pem"),
            key_file: format!("{principal}-key.pem"),
        })
    }

    pub fn identity(&self) -> Result<Identity> {
        let file = |name: &str| Some(self.directory.path().join(name));
        Ok(Identity::read(&IdentityFlags {
            tls_ca: file("ca.pem"),
            tls_cert: file(&self.certificate_file),
            tls_key: file(&self.key_file),
            ..IdentityFlags::default()
        })?)
    }

    /// Returns the TLS flags for an agent.
    pub fn agent_flags(&self) -> Vec<String> {
        let files = [
            ("tls-ca", "ca.pem"),
            ("tls-cert", self.certificate_file.as_str()),
            ("tls-key", self.key_file.as_str()),
        ];
        files.map(|(name, file)| self.flag(name, file)).into()
    }

    /// Returns the TLS and ACL flags for a master.
    pub fn master_flags(&self) -> Vec<String> {
        [self.agent_flags(), vec![self.flag("acls", "acls")]].concat()
    }

    fn flag(&self, name: &str, file: &str) -> String {
        format!("--{name}={}", self.directory.path().join(file).display())
    }
}
