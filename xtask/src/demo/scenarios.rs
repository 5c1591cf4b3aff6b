//! The scenarios of the demo. Each returns a description of its measurement.

use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::cluster::Cluster;
use super::processes::{self, Process};

/// Time over which CPU usage is measured: about thirty periods of the CPU bandwidth controller.
const MEASURE_TIME: Duration = Duration::from_secs(3);
const SHARE: f64 = 0.2;
const BATCH: u64 = 200;

/// Checks that a busy loop is limited to a fifth of a CPU.
pub fn burner(cluster: &mut Cluster) -> Result<String> {
    let argument = "mezzo-demo-burner";
    let script = "while :; do :; done";
    let share = SHARE.to_string();
    let run = cluster.mezzo([
        "run", "--detach", "--name", "burner", "--cpus", &share, "--mem", "32", "--", "sh", "-c",
        script, argument,
    ]);
    run_checked(cluster, run)?;

    let before = wait_for_shell(cluster, argument)?;
    let start = Instant::now();
    cluster.sleep(MEASURE_TIME)?;
    let after = Process::from_pid(before.pid).filter(|after| after.is_same(&before));
    let wall_time = start.elapsed();
    let after = after.context("the CPU burner task exited unexpectedly")?;
    let cpu_seconds = after.cpu_time().saturating_sub(before.cpu_time()).as_secs_f64();
    let used_cpus = cpu_seconds / wall_time.as_secs_f64();

    let kill = cluster.mezzo(["kill", "burner"]);
    run_checked(cluster, kill)?;
    cluster.wait("the burner to be gone", |_| {
        Ok(Process::from_pid(before.pid)
            .is_none_or(|current| !current.is_same(&before))
            .then_some(()))
    })?;

    // Allow a wide margin below the requested CPUs, because a busy machine may give the task less.
    // Allow only a small margin above.
    ensure!(
        (SHARE * 0.25..=SHARE * 1.15).contains(&used_cpus),
        "the task requested {SHARE} CPUs, but used {used_cpus:.3} over {:.1} s",
        wall_time.as_secs_f64()
    );
    Ok(format!("asked for {SHARE} CPUs, used {used_cpus:.3} over {:.1} s", wall_time.as_secs_f64()))
}

/// Checks that a task that exceeds its memory limit is killed, and that the reason is reported.
pub fn hog(cluster: &mut Cluster) -> Result<String> {
    let run = cluster.mezzo([
        "run",
        "--name",
        "hog",
        "--cpus",
        "1",
        "--mem",
        "64",
        "--",
        "tail",
        "/dev/zero",
    ]);
    let output = cluster.output(run, cluster.timeout())?;

    let stderr = String::from_utf8_lossy(&output.stderr);
    let reason = "REASON_CONTAINER_LIMITATION_MEMORY";
    ensure!(stderr.contains(reason), "expected {reason} in the output: {}", stderr.trim());
    ensure!(!output.status.success(), "the task failed, but `mezzo run` exited with 0");

    // Return only the line that reports the failure. The other lines may contain memory statistics.
    let line = stderr.lines().find(|line| line.contains("hog failed"));
    let line = line.with_context(|| format!("no failure was reported: {}", stderr.trim()))?;
    Ok(line.trim().trim_start_matches("error: ").to_owned())
}

/// Checks that a task survives an agent crash, and that its exit is still reported.
pub fn survivor(cluster: &mut Cluster) -> Result<String> {
    let argument = "mezzo-demo-survivor";
    let finish_file = cluster.directory().join("finish");
    let script = format!(
        "echo started; echo started >&2; while [ ! -e {} ]; do sleep 0.05; done",
        finish_file.display()
    );
    let mut run = cluster.mezzo([
        "run", "--name", "survivor", "--cpus", "0.1", "--mem", "32", "--", "sh", "-c", &script,
        argument,
    ]);

    let log_path = cluster.directory().join("survivor.log");
    let log = File::create(&log_path).context("cannot create the task's log")?;
    let read_log = || std::fs::read_to_string(&log_path).unwrap_or_default();
    run.stdout(log.try_clone()?).stderr(log);
    let mut run = run.spawn().context("cannot start mezzo")?;

    // `mezzo run` needs the master to find the task's output, and the rootless agent shares its
    // process with the master.
    cluster.wait("the task's output", |_| {
        Ok((read_log().lines().filter(|line| *line == "started").count() == 2).then_some(()))
    })?;
    let before = wait_for_shell(cluster, argument)?;

    cluster.kill_agent()?;
    // Wait for the disconnection first. Otherwise the check below could see the state from before
    // the crash.
    cluster.wait("the agent to be disconnected", |cluster| {
        Ok(cluster.list("agents").iter().all(|agent| agent["state"] != "active").then_some(()))
    })?;

    cluster.start_agent()?;
    let start = Instant::now();
    cluster.wait("the task to be running on the restarted agent", |cluster| {
        let agents = cluster.list("agents");
        let active = agents.iter().any(|agent| agent["state"] == "active");
        let tasks = cluster.list("ps");
        let is_running = tasks
            .iter()
            .any(|task| task["task_id"] == "survivor" && task["state"] == "TASK_RUNNING");
        Ok((active && is_running).then_some(()))
    })?;
    let recovery_s = start.elapsed().as_secs_f64();
    let after = Process::from_pid(before.pid).filter(|current| current.is_same(&before));
    ensure!(after.is_some(), "process {} did not survive", before.pid);

    std::fs::write(&finish_file, "").context("cannot ask the demo task to finish")?;
    let status = cluster.wait_child(&mut run, cluster.timeout())?;
    if !status.success() {
        bail!("`mezzo run` ended with {status}: {}", read_log().trim());
    }
    Ok(format!(
        "process {} before and after, agent back in {recovery_s:.1} s, then finished",
        before.pid
    ))
}

/// Runs a batch of short tasks and measures the rate.
pub fn batch(cluster: &mut Cluster) -> Result<String> {
    let instances = BATCH.to_string();
    let run = cluster.mezzo([
        "run",
        "--output",
        "json",
        "--name",
        "batch",
        "--instances",
        &instances,
        "--cpus",
        "0.1",
        "--mem",
        "32",
        "--",
        "true",
    ]);
    let output = cluster.output(run, 4 * cluster.timeout())?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the batch failed with {}: {}", output.status, stderr.trim());

    let summary: Value =
        serde_json::from_slice(&output.stdout).context("the summary is invalid JSON")?;
    let summary = if summary.is_array() { &summary[0] } else { &summary };
    let finished = summary["finished"].as_u64();
    ensure!(finished == Some(BATCH), "{finished:?} of {BATCH} tasks finished");
    let seconds =
        summary["seconds"].as_f64().context("the batch summary has no field `seconds`")?;
    let rate =
        summary["tasks_per_second"].as_f64().context("the batch summary has no task rate")?;
    Ok(format!("{BATCH} finished in {seconds:.2} s, {rate:.0} tasks a second"))
}

fn run_checked(cluster: &mut Cluster, command: std::process::Command) -> Result<()> {
    let output = cluster.output(command, cluster.timeout())?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("mezzo ended with {}: {}", output.status, stderr.trim());
    }
    Ok(())
}

fn wait_for_shell(cluster: &mut Cluster, argument: &str) -> Result<Process> {
    cluster.wait("the task's process", |_| {
        Ok(processes::shells_with_argument(argument)
            .into_iter()
            .min_by_key(|shell| (shell.start_time_ticks, shell.pid)))
    })
}
