//! `network/cluster`: the cluster network between two machines with default settings.
//!
//! - `by_hand`: the baseline of the throughput.
//! - `connects`: the programs that time connections.
//! - `transfer`: one stream of iperf3.
//!
//! The machines are network namespaces. No wire limits the rates, so they show the cost in CPU
//! time. `throughput-cpu` counts the whole machine, which must be idle otherwise.
//!
//! About a fifth of the CPU time goes to nftables, for the tunnel's outer packets. They pass 16
//! chains, because each table exists twice. The eBPF program of the fast path takes less than 1 %.

mod by_hand;
pub mod connects;
mod transfer;

use std::ops::Range;

use anyhow::{Context, Result};
use mezzo_sdk::Master;
use mezzo_sdk::v1::state::{ClusterName, Name};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};
use mezzo_types::{BRIDGE_NETWORK, CLUSTER_NETWORK, cluster_domain};

use self::by_hand::HandMadeTunnel;
use self::transfer::Transfer;
use super::launch_rate;
use crate::administrator::{self, FRAMEWORK};
use crate::launch::{Driver, Sizes};
use crate::result::{Goal, Measurement, Samples};

/// The rows about connections, with the numbers of the stable addresses that each row adds.
const CONNECT_ROWS: [(&str, Range<usize>); 2] =
    [("network/cluster/connect", 0..1), ("network/cluster/connect-10000", 1..10_000)];

/// Runs `network/cluster/rate`.
///
/// # Errors
/// Like all benchmarks here, fails if the cluster cannot be started, or a task or a connection
/// fails.
pub fn run_rate(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    on_two_machines(report, |near, _| {
        administrator::run_on(near, async |mut driver, _| Ok(vec![rate(&mut driver, sizes).await?]))
    })
}

/// Runs `network/cluster/throughput`.
pub fn run_throughput(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    on_two_machines(report, |near, far| {
        administrator::run_on(near, async |mut driver, _| {
            let tasks = Tasks::start(&mut driver, near, far).await?;
            tasks.throughput(sizes)
        })
    })
}

/// Runs `network/cluster/connect`.
pub fn run_connect(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    on_two_machines(report, |near, far| measure_connects(near, far, sizes))
}

/// Starts a cluster, and passes the master's machine and a second machine to `measure`.
fn on_two_machines(
    report: &mut dyn FnMut(Measurement),
    measure: impl FnOnce(&Machine, &Machine) -> Result<Vec<Measurement>>,
) -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let far = cluster.add_agent()?;
    let near = cluster.first;

    let rows = wait_for_networks(&near, &far).and_then(|()| measure(&near, &far));
    for row in rows.with_context(|| near.diagnosis([&near, &far]))? {
        report(row);
    }
    Ok(())
}

fn wait_for_networks(near: &Machine, far: &Machine) -> Result<()> {
    for machine in [near, far] {
        let agent = machine.ip().to_string();
        for network in [BRIDGE_NETWORK, CLUSTER_NETWORK] {
            near.run(&["run", "--agent", &agent, "--network", network, "--", "true"])?;
        }
    }
    Ok(())
}

fn measure_connects(near: &Machine, far: &Machine, sizes: &Sizes) -> Result<Vec<Measurement>> {
    administrator::run_on(near, async |mut driver, master| {
        let tasks = Tasks::start(&mut driver, near, far).await?;

        let mut rows = Vec::new();
        for (name, numbers) in CONNECT_ROWS {
            let count = numbers.end;
            tasks.publish(&driver, &master, numbers).await?;
            let samples = tasks.connect_times(&stable_name(count - 1), sizes)?;
            let subject = format!("us per connect to one of {count} stable addresses");
            rows.push(samples.ratio(name, Goal::AtMost(1.1), &subject, "to the task's address")?);
        }
        Ok(rows)
    })
}

async fn rate(driver: &mut Driver, sizes: &Sizes) -> Result<Measurement> {
    let mut samples = Samples::default();
    for _ in 0..sizes.starts {
        for (network, rates) in
            [(CLUSTER_NETWORK, &mut samples.with), (BRIDGE_NETWORK, &mut samples.without)]
        {
            let tasks = (0..sizes.batch).map(|_| driver.task(&["true"]).network(network)).collect();
            rates.push(launch_rate(driver, tasks).await?);
        }
    }
    let subject = format!("tasks/s in batches of {} on the cluster network", sizes.batch);
    samples.ratio("network/cluster/rate", Goal::AtLeast(0.9), &subject, "on the bridge")
}

/// A client and a server on different machines.
struct Tasks<'a> {
    /// The machine of the master and of the client.
    near: &'a Machine,
    /// The path of a copy of this program that the tasks' user may run.
    program: String,
    client_id: String,
    server_id: String,
    server_address: String,
}

impl<'a> Tasks<'a> {
    async fn start(driver: &mut Driver, near: &'a Machine, far: &Machine) -> Result<Self> {
        let program = format!("{}/mezzo-benches", near.directory().display());
        std::fs::copy(std::env::current_exe()?, &program)?;
        let servers = format!("iperf3 --server & exec {program} {}", connects::SERVER);
        let server_id = start_task(driver, far, &servers).await?;
        let client_id = start_task(driver, near, "exec sleep infinity").await?;
        let server_address =
            near.run(&["exec", &server_id, "--", "printenv", "MESOS_CONTAINER_IP"])?;
        let server_address = server_address.trim().to_owned();
        Ok(Self { near, program, client_id, server_id, server_address })
    }

    fn throughput(&self, sizes: &Sizes) -> Result<Vec<Measurement>> {
        let by_hand = HandMadeTunnel::start()?;
        let mut rates = Samples::default();
        let mut cpu_rates = Samples::default();
        for _ in 0..sizes.starts {
            let ours = Transfer::measure(&self.server_address, |line| self.in_client(line))?;
            rates.with.push(ours.gbit_per_second);
            cpu_rates.with.push(ours.gbyte_per_cpu_second);

            let theirs = Transfer::measure(by_hand::SERVER, |line| by_hand.client.shell(line))?;
            rates.without.push(theirs.gbit_per_second);
            cpu_rates.without.push(theirs.gbyte_per_cpu_second);
        }

        let row = |name, samples: &Samples, goal, unit: &str| {
            let subject = format!("{unit} of one iperf3 stream between tasks on two machines");
            let reference = "between two namespaces over a VXLAN link made by hand";
            samples.ratio(name, Goal::AtLeast(goal), &subject, reference)
        };
        Ok(vec![
            row("network/cluster/throughput", &rates, 0.95, "Gbit/s")?,
            row("network/cluster/throughput-cpu", &cpu_rates, 0.87, "GB per CPU second")?,
        ])
    }

    /// Publishes stable addresses whose backend is the server.
    async fn publish(&self, driver: &Driver, master: &Master, numbers: Range<usize>) -> Result<()> {
        let names = numbers.map(|number| Name {
            name: format!("app{number}"),
            cluster_names: vec![ClusterName {
                name: stable_name(number),
                task_ids: vec![self.server_id.clone()],
                stable: true,
                ..ClusterName::default()
            }],
            ..Name::default()
        });
        let namespace = master.namespace(FRAMEWORK);
        Ok(namespace.publish(driver.framework_id(), names.collect(), Vec::new()).await?)
    }

    fn connect_times(&self, name: &str, sizes: &Sizes) -> Result<Samples> {
        let line = format!("{} {} {name} {}", self.program, connects::CLIENT, self.server_address);
        retry(&format!("the stable address of {name}"), || self.in_client(&line))?;
        let mut samples = Samples::default();
        for _ in 0..sizes.batches {
            let [stable, direct]: [f64; 2] = serde_json::from_str(&self.in_client(&line)?)?;
            samples.with.push(stable);
            samples.without.push(direct);
        }
        Ok(samples)
    }

    fn in_client(&self, line: &str) -> Result<String> {
        self.near.run(&["exec", &self.client_id, "--", "sh", "-c", line])
    }
}

/// Starts a task on the cluster network of `machine`, and returns its id.
async fn start_task(driver: &mut Driver, machine: &Machine, script: &str) -> Result<String> {
    let task = driver.task(&["sh", "-c", script]).cpus(2.0).mem(512.0).network(CLUSTER_NETWORK);
    driver.start_on(&machine.ip().to_string(), &task).await?;
    driver.settle().await?;
    Ok(task.id().to_owned())
}

fn stable_name(number: usize) -> String {
    format!("app{number}.{}", cluster_domain(FRAMEWORK))
}
