//! A log node that runs as a child process.
//!
//! It prints `leads` when it becomes the leader. It reads one command per line from stdin, and
//! prints one line of results for each:
//! - `one COUNT BYTES`: the commit latencies of COUNT sequential entries, in nanoseconds.
//! - `many WINDOW BYTES MS`: the number of commits with WINDOW entries in flight, and the elapsed
//!   nanoseconds.
//! - `place WINDOW MS`: like `many`, with entries that hold task placements.

use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use mezzo_replicated_log::grpc::{Peers, service};
use mezzo_replicated_log::{Config, Events, FAMILIES, Log, LogEvent, StateFamilies};
use mezzo_store::{Batch, Layout, Store};
use parking_lot::Mutex;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};

use super::placements::Placements;

const STATE: &str = "state";

/// Maximum number of events to apply in one batch.
const APPLY_BATCH_MAX: usize = 1024;

/// The measurement in progress.
enum Run {
    Sequential {
        remaining: usize,
        payload: Vec<u8>,
        started_at: Instant,
        latencies: Vec<Duration>,
    },
    Windowed {
        entries: Entries,
        started_at: Instant,
        time: Duration,
        in_flight: u64,
        committed: u64,
    },
}

/// A function that generates the next log entry.
type Entries = Box<dyn FnMut() -> Result<Vec<u8>> + Send>;

type CurrentRun = Arc<Mutex<Option<Run>>>;

/// Runs `log-node ID DIRECTORY ADDRESS…`. The addresses are those of all nodes of the group, in
/// order.
///
/// # Errors
/// When the log cannot be started, or fails.
pub fn serve(arguments: &[String]) -> Result<()> {
    let [id, dir, addresses @ ..] = arguments else {
        bail!("usage: log-node ID DIRECTORY ADDRESS…")
    };
    let id: u64 = id.parse().context("invalid node id")?;
    let addresses = addresses.iter().map(|address| address.parse());
    let addresses =
        addresses.collect::<Result<Vec<SocketAddr>, _>>().context("invalid node address")?;

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;

    let layout = Layout::new("bench", 1, FAMILIES.into_iter().chain([STATE]));
    let store = Store::open(Path::new(dir), &layout)?;
    let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
    let founders = (1..=addresses.len() as u64).collect();
    // Use a long election timeout, so that a disk stall does not change the leader.
    let config = Config { founders, state: Some(state), election_ticks: 5_000, ..Config::new(id) };
    let handle = runtime.handle().clone();
    let (log, events) = Log::start_with(store.clone(), &config, 0, |inbox| {
        let peers = Peers::new(inbox, handle);
        for (other, address) in (1..).zip(&addresses) {
            if let Ok(endpoint) = Endpoint::from_shared(format!("http://{address}")) {
                peers.set(other, endpoint);
            }
        }
        Box::new(peers)
    })?;

    let own_address = addresses[id as usize - 1];
    let server = Server::builder().add_service(service(log.inbox()));
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind(own_address))
        .context("cannot listen on this node's address")?;
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    runtime.spawn(server.serve_with_incoming(incoming));

    let current_run = CurrentRun::default();
    let commands = (log.clone(), Arc::clone(&current_run));
    // This thread runs until the process exits.
    std::thread::spawn(move || read_commands(&commands.0, &commands.1));

    let consumer_runtime = tokio::runtime::Builder::new_current_thread().build()?;
    consumer_runtime.block_on(consume(&store, &log, events, &current_run))
}

/// Executes commands from stdin, and exits the process at end of input.
fn read_commands(log: &Log, current_run: &CurrentRun) {
    for line in std::io::stdin().lock().lines().map_while(Result::ok) {
        let result = start_run(&line, log, current_run);
        if let Err(error) = result {
            eprintln!("{line}: {error:#}");
            std::process::exit(1);
        }
    }
    std::process::exit(0);
}

fn start_run(line: &str, log: &Log, current_run: &CurrentRun) -> Result<()> {
    let mut words = line.split(' ');
    let kind = words.next().context("the benchmark node read an empty command from stdin")?;
    let numbers: Vec<usize> = words.map(str::parse).collect::<Result<_, _>>()?;

    let (mut entries, window, ms): (Entries, _, _) = match (kind, numbers.as_slice()) {
        ("one", &[remaining, bytes]) => {
            let payload = vec![7; bytes];
            let started_at = Instant::now();
            let run = Run::Sequential {
                remaining,
                payload: payload.clone(),
                started_at,
                latencies: Vec::new(),
            };
            *current_run.lock() = Some(run);
            propose(log, payload);
            return Ok(());
        }
        ("many", &[window, bytes, ms]) => (Box::new(move || Ok(vec![7; bytes])), window, ms),
        ("place", &[window, ms]) => {
            let mut placements = Placements::new()?;
            (Box::new(move || placements.accept()), window, ms)
        }
        _ => bail!("unknown command; expected `one`, `many` or `place`, followed by numbers"),
    };

    // Hold the lock while proposing, so that no commit is handled until all `window` entries have
    // been proposed.
    let mut current_run = current_run.lock();
    let started_at = Instant::now();
    for _ in 0..window {
        propose(log, entries()?);
    }
    let time = Duration::from_millis(ms as u64);
    let in_flight = window as u64;
    *current_run = Some(Run::Windowed { entries, started_at, time, in_flight, committed: 0 });
    Ok(())
}

fn propose(log: &Log, payload: Vec<u8>) {
    // Ignore the error: if the replicated log has failed, its event stream ends with an event that
    // reports the failure.
    let _ = log.propose(1, payload);
}

async fn consume(
    store: &Store,
    log: &Log,
    mut events: Events,
    current_run: &CurrentRun,
) -> Result<()> {
    let mut batch = Vec::new();
    while events.recv_many(&mut batch, APPLY_BATCH_MAX).await > 0 {
        let mut applied = None;
        for event in batch.drain(..) {
            match event {
                LogEvent::Committed { index, token, .. } => {
                    applied = Some(index);
                    if token.is_some() {
                        on_commit(log, current_run)?;
                    }
                }
                LogEvent::Leader { .. } => print_line("leads"),
                LogEvent::Restoring { hold } => hold.release(),
                LogEvent::Failed { error } => return Err(error.into()),
                LogEvent::Dropped { reason, .. } => bail!("a log write failed: {reason}"),
                _ => {}
            }
        }

        if let Some(index) = applied {
            store.write_derived(Batch::new().put(STATE, "applied", index.to_be_bytes()))?;
            log.applied(index);
        }
    }
    Ok(())
}

/// Handles the commit of one log entry. Proposes the next entry while the measurement lasts, and
/// prints the result after the last commit.
fn on_commit(log: &Log, current_run: &CurrentRun) -> Result<()> {
    let mut current_run = current_run.lock();
    match &mut *current_run {
        Some(Run::Sequential { remaining, payload, started_at, latencies }) => {
            latencies.push(started_at.elapsed());
            *remaining -= 1;
            if *remaining > 0 {
                *started_at = Instant::now();
                propose(log, payload.clone());
                return Ok(());
            }

            let latencies: Vec<String> =
                latencies.iter().map(|took| took.as_nanos().to_string()).collect();
            print_line(&latencies.join(" "));
        }
        Some(Run::Windowed { entries, started_at, time, in_flight, committed }) => {
            *committed += 1;
            if started_at.elapsed() < *time {
                propose(log, entries()?);
                return Ok(());
            }

            // The time is over, so only wait for the entries in flight.
            *in_flight -= 1;
            if *in_flight > 0 {
                return Ok(());
            }
            print_line(&format!("{committed} {}", started_at.elapsed().as_nanos()));
        }
        None => return Ok(()),
    }

    *current_run = None;
    Ok(())
}

fn print_line(line: &str) {
    let mut output = std::io::stdout().lock();
    // Ignore write errors. They mean that the parent is gone, so stdin closes too, which makes this
    // process exit.
    let _ = writeln!(output, "{line}").and_then(|()| output.flush());
}
