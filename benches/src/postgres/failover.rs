//! `postgres/failover`: the time until apps write again after the primary's power loss.
//!
//! The service has two servers with synchronous replication, and three members of etcd. Each of
//! five rounds switches the primary's machine off. Apps with psycopg on another machine try to
//! commit a row, and never restart. The goal is 25 s.
//!
//! - `failover`: opens a connection to `url` every 250 ms, as a pool does for waiting requests.
//! - `failover-libpq-url`, `failover-url`: have one connection, and reconnect after an error.
//!
//! The primary's lease takes 16 to 20 s, and Patroni allows no shorter lease. Until the promotion,
//! the name leads to the lost machine, and each attempt with `url` waits 10 s for its
//! `tcp_user_timeout`. A lower value would also end healthy connections during a short stall.
//! `libpq_url` limits an attempt to 2 s with `connect_timeout`, which some drivers refuse.

use std::sync::OnceLock;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_tests_harness::{
    JoinedServiceCluster, PostgresApp, PostgresTools, ServiceTestbed, Wait, retry,
};
use serde_json::Value;

use super::{AGENT_COUNT, create};
use crate::launch::Sizes;
use crate::recovery::series::{Phase, Series};
use crate::result::Measurement;

const GOAL_S: f64 = 25.0;
/// The interval at which the primary renews its lease: `loop_wait` in the package's settings.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
/// The interval between two new connections, and so the resolution of their figure.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
const INSERT: &str = "INSERT INTO visits DEFAULT VALUES";

/// The service `db`, and an app for each of its endpoints `url` and `libpq_url`.
struct Fixture {
    cluster: JoinedServiceCluster,
    url: PostgresApp,
    libpq_url: PostgresApp,
}

/// The time from a power loss until each kind of client has committed a row.
#[derive(Debug)]
struct Outage {
    new_connections: Duration,
    one_with_url: Duration,
    one_with_libpq_url: Duration,
}

/// Runs `postgres/failover`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let mut fixture = Fixture::start()?;
    let series = Series::measure(sizes, |phase| fixture.lose_primary(phase));
    let series = series.with_context(|| fixture.cluster.logs())?;

    let mut row = |name, time: fn(&Outage) -> Duration, client: &str| {
        let note = format!("from the primary's power loss until a commit of an app that {client}");
        report(series.row(name, time, GOAL_S, &note));
    };
    row("postgres/failover", |outage| outage.new_connections, "opens new connections to `url`");
    row("postgres/failover-url", |outage| outage.one_with_url, "has one connection to `url`");
    row(
        "postgres/failover-libpq-url",
        |outage| outage.one_with_libpq_url,
        "has one connection to `libpq_url`",
    );
    Ok(())
}

impl Fixture {
    fn start() -> Result<Self> {
        let tools = PostgresTools::install()?;
        let cluster = tools.start_cluster(AGENT_COUNT)?;
        create(&cluster)?;

        let create_app = |name, endpoint| {
            let secret = format!("--secret DATABASE_URL=service://db/{endpoint}");
            PostgresApp::create(&cluster, &tools, name, &secret)
        };
        let url = create_app("web", "url")?;
        let libpq_url = create_app("report", "libpq_url")?;
        url.execute(&cluster, "CREATE TABLE visits ()")?;
        Ok(Self { cluster, url, libpq_url })
    }

    /// Switches the primary's machine off until all clients write again.
    fn lose_primary(&mut self, phase: Phase) -> Result<Outage> {
        let status = self.cluster.wait_until_ready("db")?;
        let primary = nodes(&status).find(|node| node["leader"] == true).context("no primary")?;
        self.url.execute(&self.cluster, INSERT)?;
        self.libpq_url.execute(&self.cluster, INSERT)?;
        phase.wait(RENEWAL_INTERVAL);

        let begin = Instant::now();
        self.cluster.agent_of(primary)?.power_off()?;
        let outage = self.observe(begin)?;

        self.cluster.agent_of(primary)?.power_on()?;
        let has_restarted =
            |status: &Value| nodes(status).all(|node| node["task"] != primary["task"]);
        self.cluster.wait_for("db", has_restarted)?;
        Ok(outage)
    }

    fn observe(&self, begin: Instant) -> Result<Outage> {
        thread::scope(|scope| {
            let url = scope.spawn(|| self.write_on_one_connection(&self.url));
            let libpq_url = scope.spawn(|| self.write_on_one_connection(&self.libpq_url));
            Ok(Outage {
                new_connections: self.write_on_new_connections()? - begin,
                one_with_url: join(url)? - begin,
                one_with_libpq_url: join(libpq_url)? - begin,
            })
        })
    }

    /// Returns the time of the first commit. Each attempt awaits the end of the previous attempt.
    fn write_on_one_connection(&self, app: &PostgresApp) -> Result<Instant> {
        retry("a commit", || app.execute(&self.cluster, INSERT))?;
        Ok(Instant::now())
    }

    /// Returns the time of the first commit. The attempts overlap, as the requests of visitors do.
    fn write_on_new_connections(&self) -> Result<Instant> {
        let first_commit = OnceLock::new();
        let attempt = || {
            if self.url.execute_on_new_connection(&self.cluster, INSERT).is_ok() {
                first_commit.get_or_init(Instant::now);
            }
        };

        thread::scope(|scope| {
            Wait { pause_max: ATTEMPT_INTERVAL, ..Wait::default() }.until("a commit", || {
                scope.spawn(attempt);
                first_commit.get().copied().context("no new connection has committed")
            })
        })
    }
}

fn nodes(status: &Value) -> impl Iterator<Item = &Value> {
    status["nodes"].as_array().into_iter().flatten()
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
