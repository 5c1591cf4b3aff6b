//! The benchmarks behind every figure in the docs. `cargo xtask bench [NAME…]` builds the binaries,
//! runs this program and generates the results page.
//!
//! A benchmark compares Mezzo with a baseline: a minimal implementation of the same work (a *floor*
//! in the results) or a rival. The two alternate in one run, so a busy machine slows both. Results
//! go to stdout as one JSON object per line; progress goes to stderr.
//!
//! - `allocator`: the cost of allocation.
//! - `api`: a master under load.
//! - `apps`: the app scheduler.
//! - `backups`: the downtime and the upload of a backup, against tar and rclone.
//! - `builds`: building an image, against BuildKit.
//! - `control_plane`: the CPU time of master and scheduler per task, against Kubernetes.
//! - `default_app`: an app with an image on a secure cluster, against Nomad and Docker Swarm.
//! - `deploy`: from a changed line to the first new response, against Podman and Nomad.
//! - `launch`: the latency and cost of tasks.
//! - `disks`: the cost of disk limits.
//! - `drivers`: the drivers of old frameworks.
//! - `ebpf`: the overhead of eBPF accounting.
//! - `exec`: commands in running tasks, and the start of pods.
//! - `failover`: the downtime after the leader fails.
//! - `gangs`: the time until all ranks of a gang run, against Slurm.
//! - `heartbeats`: the cost and the speed of failure detection in a large cluster.
//! - `images`: starts in an image, and pulls.
//! - `log`: commits of the replicated log.
//! - `network`: launches, throughput and connections on the bridge and on the cluster network.
//! - `plugins`: the cost of agent plugins and of an allocation policy.
//! - `postgres`: the failover of PostgreSQL, and its throughput against Patroni started by hand.
//! - `recovery`: the time to recover from the failure of a machine.
//! - `rivals`: the same workload on Mezzo, Mesos and Nomad.
//! - `router`: the router against nginx and Traefik.
//! - `scheduling`: commits, resizes, lending and preemption.
//! - `secrets`: launches with secrets.
//! - `services`: the start and the throughput of Kafka.
//! - `web`: the web interface of a large cluster.
//! - `administrator`: connections to a secure cluster.
//! - `baseline`: baselines for `launch`.
//! - `counters`: resource usage of processes.
//! - `conditions`: scheduling class and system load.
//! - `page`: requests to an app.
//! - `simulators`: simulated agents.
//! - `result`: the output format and statistics.
//!
//! All processes run on one machine, over loopback. Each round gives the ratio of Mezzo's figure to
//! the baseline's, and a result has the median of these ratios. The two medians and the ratio can
//! come from different rounds, so in a close race they can disagree.
//!
//! Times from a busy machine are unreliable, but counts and ratios remain useful. With a
//! non-preemptive kernel, a thread that wakes up can wait 4 ms for a CPU, and a launch wakes a
//! dozen threads in turn. Each result therefore records the load and the scheduling class.

mod administrator;
mod allocator;
mod api;
mod apps;
mod backups;
mod baseline;
mod builds;
mod conditions;
mod control_plane;
mod counters;
mod default_app;
mod deploy;
mod disks;
mod drivers;
mod ebpf;
mod exec;
mod failover;
mod gangs;
mod heartbeats;
mod images;
mod launch;
mod log;
mod network;
mod page;
mod plugins;
mod postgres;
mod recovery;
mod result;
mod rivals;
mod router;
mod scheduling;
mod secrets;
mod services;
mod simulators;
mod web;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, bail};

use self::launch::Sizes;
use self::network::cluster::connects;
use self::result::Measurement;
use self::rivals::mesos;
use self::scheduling::lending;

type Bench = fn(&Sizes, &mut dyn FnMut(Measurement)) -> Result<()>;

/// All benchmarks. The argument `api` selects every name that starts with `api/`.
const BENCHES: [(&str, Bench); 65] = [
    ("allocator", allocator::run),
    ("api/state", api::state),
    ("api/watchers", api::watchers),
    ("api/pollers", api::pollers),
    ("api/scale", api::scale),
    ("api/secured", api::secured),
    ("api/guarded", api::guarded),
    ("apps/start", apps::start::run),
    ("apps/updates", apps::updates::run),
    ("apps/scale", apps::scale::run),
    ("apps/agents", apps::scale::run_agents),
    ("apps/sleeping", apps::scale::run_sleeping),
    ("apps/wake", apps::wake::run),
    ("apps/notify", apps::notify::run),
    ("apps/volume", apps::volume::run),
    ("backups", backups::run),
    ("builds", builds::run),
    ("control-plane", control_plane::run),
    ("default-app", default_app::run),
    ("deploy", deploy::run),
    ("disks", disks::run),
    ("drivers", drivers::run),
    ("ebpf", ebpf::run),
    ("exec", exec::run),
    ("failover", failover::run),
    ("gangs", gangs::run),
    ("heartbeats/launches", heartbeats::cost::launches),
    ("heartbeats/cpu", heartbeats::cost::cpu),
    ("heartbeats/recovery", heartbeats::recovery::run),
    ("images", images::run),
    ("launch", launch::run),
    ("log", log::run),
    ("network/bridge", network::bridge::run),
    ("network/cluster/rate", network::cluster::run_rate),
    ("network/cluster/throughput", network::cluster::run_throughput),
    ("network/cluster/connect", network::cluster::run_connect),
    ("plugins", plugins::run),
    ("postgres/failover", postgres::failover::run),
    ("postgres/throughput", postgres::throughput::run),
    ("recovery/agent", recovery::agents::one),
    ("recovery/stopped-agent", recovery::agents::stopped),
    ("recovery/two-agents", recovery::agents::two),
    ("recovery/leader", recovery::leader::run),
    ("recovery/single", recovery::single::run),
    ("recovery/power-loss", recovery::clients::power_loss),
    ("recovery/freeze", recovery::clients::freeze),
    ("recovery/boot-without-agent", recovery::clients::boot_without_agent),
    ("rivals/mesos", rivals::run_mesos),
    ("rivals/nomad", rivals::run_nomad),
    ("rivals/apps", rivals::run_apps),
    ("router/nginx", router::nginx),
    ("router/traefik", router::traefik),
    ("router/routes", router::routes),
    ("router/idle", router::idle),
    ("scheduling/commit/latency", scheduling::commits::latency),
    ("scheduling/commit/cost", scheduling::commits::cost),
    ("scheduling/commit/fairness", scheduling::commits::fairness),
    ("scheduling/commit/gangs", scheduling::commits::gangs),
    ("scheduling/resize", scheduling::resize::run),
    ("scheduling/lending", lending::run),
    ("scheduling/preemption", lending::preemption::run),
    ("scheduling/quotas", lending::quotas::run),
    ("secrets", secrets::run),
    ("services", services::run),
    ("web", web::run),
];

/// The flag that selects smaller sizes and fewer rounds.
const QUICK: &str = "--quick";
/// The flag that sets [`Sizes::backup_mib`], followed by a number.
const BACKUP_MIB: &str = "--backup-mib=";

/// The same memory allocator as the daemons use.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let outcome = match arguments.as_slice() {
        [command, name] if command == "baseline" => baseline::serve(name),
        [command, name] if command == "ebpf-work" => ebpf::serve(name),
        [command, address] if command == lending::service::NAME => lending::service::serve(address),
        [command, rest @ ..] if command == "log-node" => log::serve(rest),
        [command, ..] if command == mesos::containerizer::NAME => mesos::containerizer::run(),
        [command, ..] if command == mesos::executor::NAME => mesos::executor::run(),
        [command] if command == connects::SERVER => connects::serve(),
        [command, name, address] if command == connects::CLIENT => connects::compare(name, address),
        [command, other, names @ ..] if command == "against" => compare(Path::new(other), names),
        arguments => run(arguments),
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Compares this build with the program `other`.
fn compare(other: &Path, names: &[String]) -> Result<()> {
    let report = &mut |row: Measurement| println!("{}", row.to_json_line());
    match names.join(" ").as_str() {
        "" | "launch" => launch::comparison::run(other, &Sizes::FULL, report),
        "launch/recovery" => launch::comparison::recovery(other, &Sizes::FULL, report),
        "launch/output" => launch::output::compare(other, &Sizes::FULL, report),
        "api/scale" => api::compare_scale(other, report),
        "default-app" => default_app::compare(other, report),
        "failover" => failover::compare(other, report),
        "router" => router::compare(other, &Sizes::FULL, report),
        names => bail!(
            "cannot compare builds in `{names}`; choose one of launch, launch/recovery, \
             launch/output, api/scale, default-app, failover and router"
        ),
    }
}

fn run(arguments: &[String]) -> Result<()> {
    let (flags, names): (Vec<_>, Vec<_>) = arguments.iter().partition(|word| word.starts_with('-'));
    let mut sizes =
        if flags.iter().any(|flag| *flag == QUICK) { Sizes::QUICK } else { Sizes::FULL };
    for flag in flags.into_iter().filter(|flag| *flag != QUICK) {
        match flag.strip_prefix(BACKUP_MIB).map(str::parse::<u64>) {
            Some(Ok(size @ 1..)) => sizes.backup_mib = size,
            _ => bail!("invalid flag `{flag}`; the flags are {QUICK} and {BACKUP_MIB}NUMBER"),
        }
    }

    let known_names = BENCHES.map(|(name, _)| name);
    let selects = |argument: &str, name: &str| {
        name.strip_prefix(argument).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let is_unknown = |argument: &&&String| !known_names.iter().any(|name| selects(argument, name));
    if let Some(unknown) = names.iter().find(is_unknown) {
        bail!("unknown benchmark `{unknown}`; valid names are: {}", known_names.join(", "));
    }

    for (name, bench) in BENCHES {
        if names.is_empty() || names.iter().any(|argument| selects(argument, name)) {
            eprintln!("bench {name}");
            bench(&sizes, &mut |measurement| println!("{}", measurement.to_json_line()))?;
        }
    }
    Ok(())
}
