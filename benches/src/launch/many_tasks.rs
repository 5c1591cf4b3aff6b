//! Measurements with a thousand running tasks: exit latency, memory per task, idle CPU and agent
//! recovery.
//!
//! The memory per task counts the launcher and the init process. Unlike the figure of `rivals`, it
//! excludes master and agent.
//!
//! A restarted agent inspects each container's cgroups and namespaces before it serves, because the
//! isolators need them. Its largest costs are page faults, `open` and `readlink`.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::TaskStatus;
use mezzo_tests_harness::{Cluster, http_get};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Driver, Sizes};
use crate::conditions::Conditions;
use crate::counters;
use crate::result::{Baseline, Goal, Measurement, Times, median};

/// A command that outlasts any benchmark.
pub(super) const FOREVER: [&str; 2] = ["sleep", "100000"];

/// Pids of master, agent and launcher.
pub(super) fn daemons(cluster: &Cluster) -> Result<[i32; 3]> {
    let directory = cluster.directory().to_string_lossy().into_owned();
    let master = cluster.master_pid().context("the master is not running")?;
    let agent = cluster.agent_pid().context("the agent is not running")?;
    Ok([master, agent, counters::find_process("mezzo-launcher", &directory)?])
}

/// Returns the pid of the zygote, the helper process that forks containers. The zygote exists only
/// after the first task has been launched.
pub(super) fn zygote(cluster: &Cluster) -> Result<i32> {
    counters::find_process("mezzo-zygote", &cluster.directory().to_string_lossy())
}

pub(super) async fn measure(
    driver: &mut Driver,
    cluster: &mut Cluster,
    sizes: &Sizes,
) -> Result<Vec<Measurement>> {
    let [_, _, launcher] = daemons(cluster)?;
    let launcher_before = counters::memory_kib(launcher)?;
    let running_tasks = driver.start_many(&FOREVER, sizes.concurrent_tasks).await?;
    let mut measurements = vec![memory(&running_tasks, launcher, launcher_before)?];
    measurements.extend(exit_latency(driver, cluster, sizes).await?);
    driver.settle().await?;
    measurements.push(idle(cluster, sizes).await?);
    measurements.push(recovery(cluster, sizes)?);
    Ok(measurements)
}

/// Measures the user-space memory overhead per running task.
fn memory(
    running_tasks: &[TaskStatus],
    launcher: i32,
    launcher_before: f64,
) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let launcher_growth =
        (counters::memory_kib(launcher)? - launcher_before) / running_tasks.len() as f64;

    let mut total_init_kib = 0.0;
    for status in running_tasks {
        total_init_kib += counters::memory_kib(init_pid(status)?)?;
    }
    let mean_init_kib = total_init_kib / running_tasks.len() as f64;

    Ok(Measurement {
        name: "launch/memory-per-task",
        value: launcher_growth + mean_init_kib,
        unit: "KiB",
        goal: Some(Goal::AtMost(64.0)),
        baseline: None,
        conditions,
        note: format!(
            "memory (PSS) per task, mean of {} idle tasks: the launcher grows by {launcher_growth:.2} KiB, and the container's \
             init process uses {mean_init_kib:.2} KiB",
            running_tasks.len()
        ),
    })
}

/// Measures the time from sending SIGKILL to a task's command until the framework receives the
/// terminal status update. The baseline is the time to kill and reap an ordinary child process.
async fn exit_latency(
    driver: &mut Driver,
    cluster: &Cluster,
    sizes: &Sizes,
) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let mut times = Times::default();
    let mut mezzo_ms = Vec::new();
    let mut baseline_ms = Vec::new();
    for _ in 0..sizes.rounds {
        baseline_ms.push(time_plain_kill()?.as_secs_f64() * 1e3);

        let task = driver.task(&FOREVER);
        let (status, _) = driver.start(&task).await?;
        let command = command_pid(cluster, &status)?;

        let begin = Instant::now();
        kill(Pid::from_raw(command), Signal::SIGKILL).context("cannot kill a task's command")?;
        driver.wait_for_update(task.id(), is_terminal).await?;
        let time = begin.elapsed();
        times.add(time);
        mezzo_ms.push(time.as_secs_f64() * 1e3);
    }

    let row = |name, quantile, goal, note: String| Measurement {
        name,
        value: times.quantile_ms(quantile),
        unit: "ms",
        goal: Some(Goal::AtMost(goal)),
        baseline: Some(Baseline::paired(&mezzo_ms, &baseline_ms)),
        conditions: conditions.clone(),
        note,
    };
    let task_count = sizes.concurrent_tasks;
    Ok(vec![
        row(
            "launch/exit-to-update",
            0.5,
            1.0,
            format!(
                "median of {} sequential kills with {task_count} tasks on the host: time from SIGKILL of a task's \
                 command until the framework receives the update; baseline: from SIGKILL of a plain child process \
                 until waitpid returns",
                times.len()
            ),
        ),
        row(
            "launch/exit-to-update-p99",
            0.99,
            10.0,
            "as launch/exit-to-update, 99th percentile; the baseline and the ratio are still medians".to_owned(),
        ),
    ])
}

fn time_plain_kill() -> Result<Duration> {
    let mut child = std::process::Command::new(FOREVER[0])
        .arg(FOREVER[1])
        .spawn()
        .context("cannot start the baseline's child process")?;
    let begin = Instant::now();
    child.kill().context("cannot kill the baseline's child process")?;
    child.wait().context("cannot wait for the baseline's child process")?;
    Ok(begin.elapsed())
}

/// Measures the CPU use of an idle agent.
async fn idle(cluster: &Cluster, sizes: &Sizes) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let [master, agent, launcher] = daemons(cluster)?;
    let cpu_times = || -> Result<[u64; 3]> {
        Ok([
            counters::cpu_nanoseconds(master)?,
            counters::cpu_nanoseconds(agent)?,
            counters::cpu_nanoseconds(launcher)?,
        ])
    };

    // Wait for the last task's cleanup to finish and for idle threads to exit.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let begin = Instant::now();
    let before = cpu_times()?;
    tokio::time::sleep(Duration::from_secs(sizes.seconds.into())).await;
    let after = cpu_times()?;
    let elapsed_ns = begin.elapsed().as_nanos() as f64;

    let percent = [0, 1, 2]
        .map(|index| after[index].saturating_sub(before[index]) as f64 / elapsed_ns * 100.0);
    Ok(Measurement {
        name: "launch/idle-agent",
        value: percent[1],
        unit: "% of a core",
        goal: Some(Goal::AtMost(0.5)),
        baseline: None,
        conditions,
        note: format!(
            "CPU use of an agent with {} idle tasks over {} s; master {:.3} %, launcher {:.3} %",
            sizes.concurrent_tasks, sizes.seconds, percent[0], percent[2]
        ),
    })
}

/// Measures how long the agent takes to recover all tasks after `kill -9`.
fn recovery(cluster: &mut Cluster, sizes: &Sizes) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let mut total_ms = Vec::new();
    let mut reported_ms = Vec::new();
    for _ in 0..sizes.recoveries {
        let restart = restart_agent(cluster, sizes.concurrent_tasks)?;
        total_ms.push(restart.total_ms);
        reported_ms.push(restart.reported_ms);
    }

    Ok(Measurement {
        name: "launch/recovery",
        value: median(&total_ms),
        unit: "ms",
        goal: Some(Goal::AtMost(150.0)),
        baseline: None,
        conditions,
        note: format!(
            "time that a restarted agent needs to recover {} running tasks and serve requests, median of {} restarts \
             after `kill -9`; {:.1} ms according to the agent's own metric",
            sizes.concurrent_tasks,
            sizes.recoveries,
            median(&reported_ms)
        ),
    })
}

/// The times of an agent's restart.
pub(super) struct Restart {
    /// Time from the start of the process until it serves.
    pub(super) total_ms: f64,
    /// Time of the recovery, according to the agent's metric.
    reported_ms: f64,
}

/// Kills and starts the agent, and checks that it has recovered `task_count` tasks.
pub(super) fn restart_agent(cluster: &mut Cluster, task_count: usize) -> Result<Restart> {
    cluster.kill_agent()?;
    cluster.start_agent()?;
    let total_ms = cluster.agent_startup_time().as_secs_f64() * 1e3;

    let text = http_get(cluster.agent_address(), "/metrics/snapshot")?;
    let snapshot: serde_json::Value =
        serde_json::from_str(&text).context("the agent's metrics are not valid JSON")?;
    let running = snapshot["slave/tasks_running"].as_f64();
    ensure!(running == Some(task_count as f64), "{running:?} of {task_count} tasks are running");

    let seconds = snapshot["slave/recovery_time_secs"]
        .as_f64()
        .context("the agent's metrics have no recovery time")?;
    Ok(Restart { total_ms, reported_ms: seconds * 1e3 })
}

fn init_pid(status: &TaskStatus) -> Result<i32> {
    let container = status.container_status.as_ref();
    let pid = container.and_then(|container| container.executor_pid);
    Ok(i32::try_from(pid.context("the status of a running task has no pid")?)?)
}

/// Returns the pid of the task's command: the process in the container's cgroup that is not init.
fn command_pid(cluster: &Cluster, status: &TaskStatus) -> Result<i32> {
    let init = init_pid(status)?;
    let id = status.container_status.as_ref().and_then(|status| status.container_id.as_ref());
    let id = id.context("the status of a running task has no container id")?;
    let hierarchies = ["memory", "unified", ""].map(|name| format!("/sys/fs/cgroup/{name}"));
    let files =
        hierarchies.map(|dir| format!("{dir}/{}/{}/cgroup.procs", cluster.cgroup(), id.value));
    let text = files.iter().find_map(|file| fs::read_to_string(file).ok());
    let text = text.context("cannot read the cgroup of a running task")?;
    let mut pids = text.lines().filter_map(|line| line.parse().ok());
    pids.find(|pid| *pid != init)
        .context("the cgroup of a running task has no process other than init")
}
