//! Measures GET_STATE on a large cluster.
//!
//! The cluster has 20,000 agents with 20 tasks each. The baseline sends as many bytes over
//! loopback. The rows `legacy-…` read `/state` and the other endpoints that predate Mesos' v1 API.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_sdk::v1::master::Response;
use prost::Message;

use super::fixture::Fixture;
use super::http::{self, Encoding};
use super::load::{Load, TaskDuration};
use crate::conditions::Conditions;
use crate::counters;
use crate::result::{Baseline, Goal, Measurement, Times, median};

pub struct Size {
    pub agents: u32,
    pub tasks_per_agent: u32,
    pub frameworks: usize,
    pub reads: usize,
}

/// The legacy endpoints to measure, most expensive first.
const PATHS: [(&str, &str); 5] = [
    ("/state", "api/legacy-state"),
    ("/frameworks", "api/legacy-frameworks"),
    ("/slaves", "api/legacy-slaves"),
    ("/state-summary", "api/legacy-summary"),
    ("/tasks?limit=1000", "api/legacy-tasks"),
];

const CALL: &str = r#"{"type":"GET_STATE"}"#;

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let mut fixture = Fixture::start()?;
    let result = measure_on(&mut fixture, size).await;
    result.with_context(|| format!("logs: {}", fixture.logs()))
}

async fn measure_on(fixture: &mut Fixture, size: &Size) -> Result<Vec<Measurement>> {
    let mut load =
        Load::subscribe(fixture.address(), size.frameworks, TaskDuration::Forever).await?;
    eprintln!("  {} agents", size.agents);
    let slots = size.tasks_per_agent;
    fixture.start_agents(size.agents, &format!("cpus:{slots};mem:{}", slots * 1024))?;

    let tasks = u64::from(size.agents * size.tasks_per_agent);
    eprintln!("  {tasks} tasks");
    load.request_tasks(usize::try_from(tasks)?);
    load.wait_until("all tasks to run", |counts| counts.started >= tasks).await?;

    let master = fixture.master_pid()?;
    let simulators = fixture.simulators_pid()?;
    // Measure memory before requesting the state, because building the responses grows the master's
    // heap.
    let memory = [counters::resident_kib(master)?, counters::resident_kib(simulators)?];

    eprintln!("  reads");
    let address = fixture.address().to_owned();
    let agents = size.agents as usize;
    let reads = size.reads;
    let read = move || -> Result<Vec<Measurement>> {
        check_state(&address, agents, usize::try_from(tasks)?)?;

        let conditions = Conditions::now()?;
        let mut rows = Vec::new();
        for (encoding, names) in [
            (
                Encoding::Protobuf,
                ["api/state", "api/state-p99", "api/state-first-byte", "api/state-bytes"],
            ),
            (
                Encoding::Json,
                [
                    "api/state-json",
                    "api/state-json-p99",
                    "api/state-json-first-byte",
                    "api/state-json-bytes",
                ],
            ),
        ] {
            let state_reads =
                StateReads { address: &address, encoding, reads, tasks, names, master };
            rows.extend(state_reads.measure(&conditions)?);
        }
        for (path, name) in PATHS {
            rows.push(path_row(&address, path, name, reads, &conditions)?);
        }
        Ok(rows)
    };
    let mut rows = tokio::task::spawn_blocking(read)
        .await
        .context("the thread that reads the state panicked or was cancelled")??;

    rows.push(Measurement {
        name: "api/state-memory",
        value: (memory[0] - fixture.empty_kib) / tasks as f64,
        unit: "KiB/task",
        goal: None,
        baseline: None,
        conditions: Conditions::now()?,
        note: format!(
            "resident memory of the master with {tasks} tasks on {} agents, minus that of an empty master, per task; \
             the simulated agents use another {:.2} KiB per task",
            size.agents,
            memory[1] / tasks as f64,
        ),
    });

    // Do not tear down the frameworks, which have up to 400,000 tasks. The whole cluster is about
    // to be stopped anyway.
    Ok(rows)
}

/// Measures a legacy endpoint, from before Mesos' v1 API.
fn path_row(
    address: &str,
    path: &str,
    name: &'static str,
    reads: usize,
    conditions: &Conditions,
) -> Result<Measurement> {
    let warm_up = http::get(address, path)?;
    let mut times = Vec::new();
    for _ in 0..reads {
        times.push(http::get(address, path)?.total.as_secs_f64() * 1e3);
    }

    Ok(Measurement {
        name,
        value: median(&times),
        unit: "ms",
        goal: None,
        baseline: None,
        conditions: conditions.clone(),
        note: format!(
            "time to read {path} ({} bytes) from the same cluster as in api/state, median of {reads} reads; the first \
             read takes {:.1} ms, because the master has not cached the encoded data yet",
            warm_up.bytes,
            warm_up.total.as_secs_f64() * 1e3,
        ),
    })
}

/// Verifies that the response contains all agents and tasks.
fn check_state(address: &str, agents: usize, tasks: usize) -> Result<()> {
    let mut chunks = http::Chunks::default();
    let mut body = Vec::new();
    let mut framed = Vec::new();
    http::read(address, CALL, Encoding::Protobuf, |piece| framed.extend_from_slice(piece))?;

    // The body may or may not use chunked encoding. Try to decode it as it is, and remove the chunk
    // framing if that fails.
    let response = match Response::decode(framed.as_slice()) {
        Ok(response) => response,
        Err(_) => {
            chunks.decode(&framed, &mut body)?;
            Response::decode(body.as_slice()).context("cannot decode the GET_STATE response")?
        }
    };

    let state = response.get_state.context("the GET_STATE response contains no state")?;
    let found_tasks = state.get_tasks.map_or(0, |tasks| tasks.tasks.len());
    let found_agents = state.get_agents.map_or(0, |agents| agents.agents.len());
    ensure!(
        (found_agents, found_tasks) == (agents, tasks),
        "the state has {found_agents} agents and {found_tasks} tasks instead of {agents} and {tasks}"
    );
    Ok(())
}

struct StateReads<'a> {
    address: &'a str,
    encoding: Encoding,
    reads: usize,
    tasks: u64,
    names: [&'static str; 4],
    master: i32,
}

impl StateReads<'_> {
    fn measure(&self, conditions: &Conditions) -> Result<Vec<Measurement>> {
        let StateReads { address, encoding, reads, tasks, names, master } = *self;
        // Warm up the master's caches and the CPU caches.
        let warm_up = http::read(address, CALL, encoding, |_| {})?;
        http::loopback_baseline(warm_up.bytes)?;

        let mut total_times = Vec::new();
        let mut first_byte_times = Vec::new();
        let mut baseline_ms = Vec::new();
        let before = counters::cpu_nanoseconds(master)?;
        for _ in 0..reads {
            let timings = http::read(address, CALL, encoding, |_| {})?;
            total_times.push(timings.total);
            first_byte_times.push(timings.first_byte);
            baseline_ms.push(http::loopback_baseline(warm_up.bytes)?.as_secs_f64() * 1e3);
        }
        let cpu_ms_per_read =
            (counters::cpu_nanoseconds(master)? - before) as f64 / 1e6 / reads as f64;

        let ms =
            |times: &[Duration]| Vec::from_iter(times.iter().map(|time| time.as_secs_f64() * 1e3));
        let baseline = || Some(Baseline::paired(&ms(&total_times), &baseline_ms));
        let content_type = encoding.mime();
        let goal = match encoding {
            Encoding::Protobuf => Some(Goal::AtMost(150.0)),
            Encoding::Json => None,
        };
        let row = |name, value, unit, goal, baseline, note: String| Measurement {
            name,
            value,
            unit,
            goal,
            baseline,
            conditions: conditions.clone(),
            note,
        };

        let times = Times::from_iter(total_times.iter().copied());
        Ok(vec![
            row(
                names[0],
                median(&ms(&total_times)),
                "ms",
                goal,
                baseline(),
                format!(
                    "median of {reads} reads of GET_STATE as {content_type} with {tasks} tasks; each read uses loopback and \
                     is timed from connecting to the last byte; {cpu_ms_per_read:.1} ms of master CPU time per read; \
                     baseline: sending the same number of bytes between two threads over loopback"
                ),
            ),
            row(
                names[1],
                times.quantile_ms(0.99),
                "ms",
                None,
                None,
                format!("time to read GET_STATE, 99th percentile (the longest of {reads} reads)"),
            ),
            row(
                names[2],
                median(&ms(&first_byte_times)),
                "ms",
                None,
                None,
                "time until the first byte of the GET_STATE response".to_owned(),
            ),
            row(
                names[3],
                warm_up.bytes as f64 / tasks as f64,
                "bytes/task",
                None,
                None,
                format!(
                    "size of the GET_STATE response per task; {} bytes in total, including agents and all other \
                     state",
                    warm_up.bytes
                ),
            ),
        ])
    }
}
