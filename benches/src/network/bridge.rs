//! `network/bridge`: tasks with mapped ports on the bridge network, compared with the host's
//! network and with Podman.
//!
//! The rates are those of 200 tasks that have two mapped TCP ports each, and run `true` in a cached
//! image. The throughput is one download from a mapped port of 127.0.0.1. Both systems use a veth
//! pair and the kernel's NAT, so the throughput is close to a tie.

use std::io::Read;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_sdk::{Image, Port, Task};
use mezzo_tests_harness::{Cluster, Options, Podman, Registry};

use super::launch_rate;
use crate::conditions::Conditions;
use crate::images::run_command;
use crate::launch::{Driver, Sizes};
use crate::result::{Baseline, Goal, Measurement, median};
use crate::rivals::network::isolated;

/// Containers that Podman runs at once in a round. A batch as large as Mezzo's would take minutes.
const PODMAN_BATCH: usize = 4;

/// Sends zeros to every client of port 80.
const SERVER: [&str; 10] =
    ["/bin/busybox", "nc", "-ll", "-p", "80", "-e", "/bin/busybox", "dd", "if=/dev/zero", "bs=1M"];
const MEZZO_PORT: u16 = 31000;
const PODMAN_PORT: u16 = 30000;

const DOWNLOAD_TIME: Duration = Duration::from_secs(1);

/// Measures launch rates and throughput, in a network namespace that plays the host.
///
/// # Errors
/// The registry or the cluster cannot be started, or a task or a container fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    for measurement in isolated(|| measure(sizes))? {
        report(measurement);
    }
    Ok(())
}

fn measure(sizes: &Sizes) -> Result<[Measurement; 3]> {
    let resources = "cpus:4000;mem:4000000;disk:4000000;ports:[31000-32000]".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })?;
    let registry = Registry::start()?;
    let podman = Podman::new()?;
    let image = registry.push_busybox("busybox", "", &[])?;
    run_command(podman.command().args(["pull", "--quiet", "--tls-verify=false", &image]))?;

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = runtime.context("cannot start the async runtime")?.block_on(async {
        let mut bench = Bench { driver: Driver::connect(cluster.address()).await?, podman, image };
        // This measurement comes first, because it also pulls the image and sets up both bridge
        // networks.
        let throughput = bench.throughput(sizes).await?;
        let [against_host, against_podman] = bench.rates(sizes).await?;
        bench.driver.teardown().await?;
        anyhow::Ok([against_host, against_podman, throughput])
    });
    result.with_context(|| format!("logs: {}\nbench `network/bridge` failed", cluster.logs()))
}

struct Bench {
    driver: Driver,
    podman: Podman,
    image: String,
}

impl Bench {
    async fn rates(&mut self, sizes: &Sizes) -> Result<[Measurement; 2]> {
        let publish = |task: Task| task.publish(Port::tcp(80)).publish(Port::tcp(443));
        let conditions = Conditions::now()?;
        let mut bridge = Vec::new();
        let mut host = Vec::new();
        let mut podman = Vec::new();
        for _ in 0..sizes.starts {
            host.push(self.mezzo_rate(sizes.batch, |task| task.ports(2)).await?);
            bridge.push(self.mezzo_rate(sizes.batch, publish).await?);
            podman.push(self.podman_rate()?);
        }

        let compare = |name, reference: &[f64], factor: f64, description: &str| Measurement {
            name,
            value: median(&bridge),
            unit: "tasks/s",
            goal: Some(Goal::AtLeast((factor * median(reference)).ceil())),
            baseline: Some(Baseline::paired(&bridge, reference)),
            conditions: conditions.clone(),
            note: format!(
                "{} tasks with two mapped TCP ports each run `true` in a cached image, median of {} rounds; baseline: \
                 {description}",
                sizes.batch, sizes.starts
            ),
        };
        let podman_description =
            format!("{PODMAN_BATCH} concurrent `podman run --rm -p 80 -p 443` with runc");
        Ok([
            compare("network/rate-host", &host, 0.5, "the same tasks on the host's network"),
            compare("network/rate-podman", &podman, 10.0, &podman_description),
        ])
    }

    async fn mezzo_rate(&mut self, count: usize, add_ports: fn(Task) -> Task) -> Result<f64> {
        let tasks = (0..count).map(|_| add_ports(self.task(&["true"]))).collect();
        launch_rate(&mut self.driver, tasks).await
    }

    fn podman_rate(&self) -> Result<f64> {
        let commands = [(); PODMAN_BATCH].map(|()| self.container(&["-p=80", "-p=443"], &["true"]));
        let begin = Instant::now();
        std::thread::scope(|scope| {
            let threads =
                commands.map(|mut command| scope.spawn(move || run_command(&mut command)));
            for thread in threads {
                thread.join().ok().context("a thread panicked")??;
            }
            anyhow::Ok(())
        })?;
        Ok(PODMAN_BATCH as f64 / begin.elapsed().as_secs_f64())
    }

    async fn throughput(&mut self, sizes: &Sizes) -> Result<Measurement> {
        let task = self.task(&SERVER).cpus(2.0).publish(Port::tcp(80).on_host(MEZZO_PORT));
        self.driver.start(&task).await?;
        run_command(&mut self.container(&["--detach", &format!("-p={PODMAN_PORT}:80")], &SERVER))?;

        let conditions = Conditions::now()?;
        let mut mezzo = Vec::new();
        let mut podman = Vec::new();
        for _ in 0..sizes.batches {
            mezzo.push(download_gbit_per_second(MEZZO_PORT)?);
            podman.push(download_gbit_per_second(PODMAN_PORT)?);
        }

        Ok(Measurement {
            name: "network/throughput-podman",
            value: median(&mezzo),
            unit: "Gbit/s",
            goal: Some(Goal::AtLeast((median(&podman) * 100.0).ceil() / 100.0)),
            baseline: Some(Baseline::paired(&mezzo, &podman)),
            conditions,
            note: format!(
                "one TCP download from a mapped port of 127.0.0.1, median of {} rounds; baseline: the same server \
                 under `podman run -p`",
                sizes.batches
            ),
        })
    }

    fn task(&mut self, argv: &[&str]) -> Task {
        self.driver.task(argv).image(Image::named(&self.image))
    }

    fn container(&self, flags: &[&str], argv: &[&str]) -> Command {
        let mut command = self.podman.run_command_on("bridge");
        command.arg("--memory=32m").args(flags).arg(&self.image).args(argv);
        command
    }
}

fn download_gbit_per_second(port: u16) -> Result<f64> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
        .with_context(|| format!("cannot connect to port {port}"))?;
    let mut buffer = vec![0; 1 << 20];
    let mut bytes = 0;
    let begin = Instant::now();
    while begin.elapsed() < DOWNLOAD_TIME {
        stream.read_exact(&mut buffer).context("the download failed")?;
        bytes += buffer.len();
    }
    Ok(bytes as f64 * 8e-9 / begin.elapsed().as_secs_f64())
}
