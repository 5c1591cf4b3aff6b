//! A service that uses 20 % of each of its CPUs, and measures its own latency.
//!
//! The service runs as a task and connects to the benchmark. For each byte that it receives, it
//! works for that many seconds and answers with its mean latency.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use mezzo_tests_harness::Cluster;
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::client::{Client, framework, task};

/// The subcommand that runs the service.
pub const NAME: &str = "latency-service";
/// Time between two requests to a thread. It is no multiple of the kernel's tick.
const PERIOD: Duration = Duration::from_micros(5_150);
/// CPU time of a request.
const WORK: Duration = Duration::from_micros(1_030);

pub(super) struct Service {
    stream: TcpStream,
    /// Keeps the framework, and thus the task, alive.
    _client: Client,
}

impl Service {
    /// Starts a task that requests `cpus`, and has one thread for each of them.
    pub(super) async fn start(cluster: &Cluster, cpus: &[usize]) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let list = Vec::from_iter(cpus.iter().map(usize::to_string)).join(",");
        let program = std::env::current_exe()?;
        let address = listener.local_addr()?;
        let command = format!("exec taskset -c {list} '{}' {NAME} {address}", program.display());
        let client =
            Client::launch(cluster, framework("web"), &task(cpus.len() as f64, &command), Some(1))
                .await?;
        let (stream, _) =
            tokio::time::timeout(Duration::from_secs(30), listener.accept()).await??;
        Ok(Service { stream, _client: client })
    }

    /// Lets the service work, and returns its mean latency in milliseconds.
    pub(super) async fn work(&mut self, seconds: u8) -> Result<f64> {
        self.stream.write_u8(seconds).await?;
        Ok(self.stream.read_f64().await?)
    }
}

pub fn serve(address: &str) -> Result<()> {
    let mut stream = std::net::TcpStream::connect(address)?;
    let count = std::thread::available_parallelism()?.get();

    let mut seconds = [0];
    while stream.read(&mut seconds)? > 0 {
        let duration = Duration::from_secs(seconds[0].into());
        let threads = Vec::from_iter(
            (0..count).map(|_| std::thread::spawn(move || mean_latency_ms(duration))),
        );
        let sum: Result<f64, _> = threads.into_iter().map(|thread| thread.join()).sum();
        let mean = sum.map_err(|_| anyhow!("a thread panicked"))? / count as f64;
        stream.write_all(&mean.to_be_bytes())?;
    }
    Ok(())
}

/// Requests arrive on schedule even if the thread is late, so a delay counts for every request that
/// it affects.
fn mean_latency_ms(duration: Duration) -> f64 {
    let begin = Instant::now();
    let requests = duration.div_duration_f64(PERIOD) as u32;
    let latencies = (1..=requests).map(|number| {
        let arrival = begin + PERIOD * number;
        std::thread::sleep(arrival.saturating_duration_since(Instant::now()));
        let done = cpu_time() + WORK;
        while cpu_time() < done {}
        arrival.elapsed()
    });
    (latencies.sum::<Duration>() / requests).as_secs_f64() * 1e3
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
