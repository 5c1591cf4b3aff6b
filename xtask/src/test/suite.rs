//! The named suites. `.config/nextest.toml` assigns the tests to them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use super::selection::ECOSYSTEM;
use crate::architecture::Architecture;
use crate::nextest::{Report, Run};
use crate::packages::{
    BROWSER, BUILDS, CLIENTS, COMPOSE, DEBOOTSTRAP, DOCKER, GO, LIBMESOS, MUSL, NETWORK, PACKAGING,
    PODMAN, POSTGRES, RECORDING, ROUTER, SAMPLES, SHOP, SQLITE, SYSTEMD, VALGRIND, WINE,
};
use crate::preflight::Requirement;
use crate::scope::Scope;
use crate::{apt, client, ebpf, fresh, host, kills, outages, prebuilt, upgrade, vm, web};

/// Number of outages in the suite: ten rounds of 44. In total, the test kills the leader 200 times,
/// pauses a master 100 times, and injects every other kind of outage ten times.
const SUITE_OUTAGE_COUNT: u32 = 440;

/// Tests that take too long for every change, or need more than Debian's packages and crates.
#[derive(Clone, Copy, ValueEnum)]
pub enum Suite {
    /// Run the tests that need conda, npm, pip, Maven or a browser
    Ecosystem,
    /// Compare the system calls, messages and allocations of operations with their budgets
    Costs,
    /// Run the demo and the tests on a minimal Debian 12, with and without root
    Fresh,
    /// Kill 1,000 processes of a cluster under load
    Kills,
    /// Inject 440 outages into three masters
    Outages,
    /// Install, upgrade and remove the Debian package and the tar archive under systemd, and reboot
    Package,
    /// Test isolation on Debian's kernel with cgroup v2, in a virtual machine
    Vm,
    /// Build the package for arm64, and run the demo with it in an emulated machine
    Arm64,
    /// Check that the simulation finds known bugs
    DeliberateBugs,
    /// Operate a web shop with PostgreSQL on six machines, under load
    Shop,
    /// Run the commands of the pages in docs/first-week on a joined cluster, in order
    FirstWeek,
    /// Keep the data of projects through faults, and move PostgreSQL from Docker and back
    Volumes,
    /// Back up, restore and move databases with restic and SeaweedFS, with faults
    Backups,
    /// Build Go and Python apps in the cluster with Buildah, and keep their images through faults
    Builds,
    /// Run gangs with PyTorch and Ray, with faults and with two teams
    Training,
    /// Upgrade a running cluster from the previous release, and return with a backup
    Upgrade,
    /// Test the cluster network with real programs, faults and attacks
    Network,
    /// Test the router with Pebble, Caddy, grpcurl, HAProxy, nghttp, h2spec, testssl.sh and floods
    Router,
    /// Compare Compose projects on Docker and on Mezzo, and run WordPress, Gitea and Kinto
    Compose,
    /// Check that overload, paused daemons, packet loss and partitions harm no app
    FalseAlarms,
    /// Check that outages reach a webhook, and fire the packaged rules in Prometheus
    Alerts,
    /// Run Spark on two agents, with faults
    Spark,
    /// Build and run the sample frameworks in Java, Scala, C++ and Go
    Samples,
    /// Rebuild the eBPF object and compare it with the committed object
    Ebpf,
    /// Compare the results of images with those of umoci and Podman
    Comparisons,
    /// Run Mesos' original scheduler driver and the programs of mesos-go
    Drivers,
    /// Run the client for Windows under Wine, and check that the client compiles for macOS
    Client,
    /// Use the web interface by keyboard and at 360 px, and check its screens with axe
    Accessibility,
    /// Run simulations, fuzz targets and property tests with more seeds, and with random seeds
    Seeds,
    /// Repeat default tests with many more tasks, connections or bytes
    Stress,
    /// Operate ZooKeeper as a service, with faults
    Zookeeper,
    /// Operate Kafka as a service, with faults
    Kafka,
    /// Operate Cassandra as a service, with faults
    Cassandra,
    /// Operate HDFS as a service, with faults
    Hdfs,
    /// Operate MySQL as a service, with faults
    Mysql,
    /// Operate PostgreSQL as a service, with faults, and recover it to a point in time
    Postgres,
    /// Operate Elasticsearch as a service, with faults
    Elasticsearch,
    /// Operate YARN as a service, with faults
    Yarn,
    /// Start each built-in service as its guide says, as a developer on a joined cluster
    ServiceDefaults,
}

impl Suite {
    /// Returns the value of `--suite`.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns a guess at the suite's duration on two processors, for as long as no pass is
    /// recorded.
    pub fn estimated_duration(self) -> Duration {
        match self {
            Suite::Fresh | Suite::Vm | Suite::Arm64 => Duration::from_hours(2),
            Suite::Costs | Suite::Accessibility | Suite::Ebpf => Duration::from_mins(5),
            _ => Duration::from_mins(15),
        }
    }

    /// Returns the tests that must be built for the suite, or `None` if the suite builds by itself.
    ///
    /// # Errors
    /// As [`Scope::of`].
    pub fn scope(self) -> Result<Option<Scope>> {
        let scope = match self {
            Suite::Fresh | Suite::Ebpf | Suite::Arm64 => return Ok(None),
            Suite::Vm | Suite::Seeds | Suite::Stress => Scope::Workspace,
            Suite::DeliberateBugs => Scope::test_program("simulation")?,
            Suite::Comparisons => Scope::of(&[], &["e2e", "images"].map(String::from))?,
            Suite::Costs => {
                Scope::of(&["master", "tests/sim", "tests/e2e"].map(String::from), &[])?
            }
            _ => Scope::test_program("e2e")?,
        };
        Ok(Some(scope))
    }

    /// Checks that the suite can run with these `filters`, and installs its tools.
    ///
    /// # Errors
    /// When the machine lacks a requirement, or the suite cannot be filtered.
    pub fn prepare(self, filters: &[String]) -> Result<()> {
        let is_one_test = matches!(
            self,
            Suite::Fresh | Suite::Kills | Suite::Outages | Suite::Ebpf | Suite::Arm64
        );
        ensure!(
            filters.is_empty() || !is_one_test,
            "this suite accepts no filter; remove {filters:?}"
        );
        if !matches!(self, Suite::DeliberateBugs | Suite::Ebpf) {
            Requirement::Privileges.check().context("this suite needs root with all privileges")?;
        }

        match self {
            Suite::Ecosystem => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[CLIENTS, BROWSER])?;
                web::prepare()
            }
            Suite::Accessibility => {
                host::prepare_to_test(&[BROWSER])?;
                web::prepare()
            }
            Suite::Fresh => apt::install(DEBOOTSTRAP, &[]),
            Suite::DeliberateBugs | Suite::Ebpf => host::prepare(&[]),
            Suite::Outages | Suite::Seeds | Suite::Stress | Suite::FalseAlarms => {
                host::prepare_to_test(&[])
            }
            Suite::Upgrade => {
                host::prepare_to_test(&[])?;
                upgrade::prepare()
            }
            Suite::Vm => {
                vm::prepare(Architecture::Amd64)?;
                host::prepare_to_test(&[])
            }
            Suite::Arm64 => vm::arm64::prepare(),
            Suite::Package => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[PACKAGING, SYSTEMD, MUSL])
            }
            Suite::Volumes => host::prepare_to_test(&[DOCKER, SQLITE]),
            Suite::Costs => host::prepare_to_test(&[VALGRIND]),
            Suite::Network => host::prepare_to_test(&[NETWORK]),
            Suite::Compose => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[DOCKER, COMPOSE])
            }
            Suite::Backups => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[SQLITE])
            }
            Suite::Builds => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[BUILDS, GO])
            }
            Suite::Shop => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[SHOP])
            }
            Suite::FirstWeek => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[SHOP, RECORDING])
            }
            Suite::Postgres => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[POSTGRES])
            }
            Suite::ServiceDefaults => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[CLIENTS])
            }
            Suite::Alerts | Suite::Training => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[])
            }
            Suite::Router => {
                prebuilt::require_manager().context("install micromamba first")?;
                host::prepare_to_test(&[ROUTER, GO])
            }
            Suite::Samples => host::prepare_to_test(&[CLIENTS, SAMPLES]),
            Suite::Comparisons => host::prepare_to_test(&[CLIENTS, PODMAN]),
            Suite::Drivers => host::prepare_to_test(&[CLIENTS, LIBMESOS, GO]),
            Suite::Client => host::prepare_to_test(&[WINE]),
            Suite::Kills
            | Suite::Spark
            | Suite::Zookeeper
            | Suite::Kafka
            | Suite::Cassandra
            | Suite::Hdfs
            | Suite::Mysql
            | Suite::Elasticsearch
            | Suite::Yarn => host::prepare_to_test(&[CLIENTS]),
        }
    }

    /// Runs the tests whose names contain one of the `filters`, or all tests if there are no
    /// filters. Adds the results of nextest to `report`.
    ///
    /// # Errors
    /// When a test fails.
    pub fn run(self, filters: &[String], report: &mut Report) -> Result<()> {
        let name = self.name();
        let scope = self.scope()?.unwrap_or(Scope::Workspace);
        let profile = |profile| Run::new(profile, &scope);

        match self {
            Suite::Fresh => fresh::run(),
            Suite::Kills => {
                profile("kills")?.execute(&[], report)?;
                kills::run(&kills::Options { kills: kills::DEFAULT_COUNT, ..Default::default() })
            }
            Suite::Outages => {
                let count = Some(SUITE_OUTAGE_COUNT);
                outages::run(&outages::Options { count, ..Default::default() })
            }
            Suite::Upgrade => upgrade::run(&scope, filters, report),
            Suite::Vm => vm::suite(filters),
            Suite::Arm64 => vm::arm64::run(),
            Suite::Ebpf => ebpf::check(report),
            Suite::Client => {
                client::build_windows("dev")?;
                let windows = profile("client")?.execute(filters, report);
                windows.and(client::check_macos())
            }
            Suite::Ecosystem => profile("default")?.filterset(ECOSYSTEM).execute(filters, report),
            Suite::Package
            | Suite::Costs
            | Suite::DeliberateBugs
            | Suite::Shop
            | Suite::FirstWeek
            | Suite::Volumes
            | Suite::Backups
            | Suite::Builds
            | Suite::Training
            | Suite::Network
            | Suite::Router
            | Suite::Compose
            | Suite::FalseAlarms
            | Suite::Alerts
            | Suite::Spark
            | Suite::Samples
            | Suite::Comparisons
            | Suite::Drivers
            | Suite::Accessibility
            | Suite::Postgres
            | Suite::Seeds
            | Suite::Stress => profile(&name)?.execute(filters, report),
            Suite::ServiceDefaults => profile("services")?
                .filterset("test(services::defaults::)")
                .execute(filters, report),
            Suite::Zookeeper
            | Suite::Kafka
            | Suite::Cassandra
            | Suite::Hdfs
            | Suite::Mysql
            | Suite::Elasticsearch
            | Suite::Yarn => {
                let filterset = format!("test(services::{name}::)");
                profile("services")?.filterset(&filterset).execute(filters, report)
            }
        }
    }
}
