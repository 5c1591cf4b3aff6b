//! Reads the resource usage of processes from `/proc`. Unlike elapsed time, figures such as CPU
//! time and memory are largely independent of other load on the machine.

use std::fs;

use anyhow::{Context, Result};
use nix::unistd::{SysconfVar, sysconf};

/// Returns the CPU seconds of a process, including exited threads, with clock tick resolution. With
/// `children`, includes reaped descendants.
///
/// # Errors
/// The process does not exist.
pub fn cpu_seconds(pid: i32, children: bool) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))
        .context("cannot read /proc/PID/stat; the process may have exited")?;
    let ticks = ticks(&stat, children).context("cannot parse /proc/PID/stat")?;
    seconds(ticks)
}

/// Returns the CPU seconds that all processors have spent on processes and interrupts.
///
/// # Errors
/// `/proc` cannot be read.
pub fn machine_cpu_seconds() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let totals = stat.split_whitespace().skip(1).map_while(|field| field.parse::<u64>().ok());
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = Vec::from_iter(totals)[..] else {
        anyhow::bail!("cannot parse /proc/stat");
    };
    seconds(user + nice + system + irq + softirq)
}

fn seconds(ticks: u64) -> Result<f64> {
    let per_second =
        sysconf(SysconfVar::CLK_TCK)?.context("sysconf returned no value for CLK_TCK")?;
    Ok(ticks as f64 / per_second as f64)
}

/// Sums fields 14 to 17: utime and stime, and optionally cutime and cstime.
fn ticks(stat: &str, children: bool) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split(' ').skip(14 - 3);
    let count = if children { 4 } else { 2 };
    (0..count).map(|_| fields.next()?.parse::<u64>().ok()).sum()
}

/// Returns the CPU time of a process's live threads in nanoseconds, without rounding to clock
/// ticks.
///
/// # Errors
/// When there is no such process.
pub fn cpu_nanoseconds(pid: i32) -> Result<u64> {
    sum_over_threads(pid, "schedstat", |text| text.split(' ').next()?.parse().ok())
}

/// Context switches of the live threads of a process.
///
/// # Errors
/// When there is no such process.
pub fn context_switches(pid: i32) -> Result<u64> {
    sum_over_threads(pid, "status", |text| {
        let switches = text.lines().filter(|line| line.contains("voluntary_ctxt_switches"));
        switches.map(|line| line.split_whitespace().last()?.parse::<u64>().ok()).sum()
    })
}

fn sum_over_threads(pid: i32, file: &str, number: impl Fn(&str) -> Option<u64>) -> Result<u64> {
    let mut sum = 0;
    for thread in threads(pid)? {
        // The thread may have exited since the directory was listed.
        let text = fs::read_to_string(format!("/proc/{pid}/task/{thread}/{file}"));
        sum += text.ok().and_then(|text| number(&text)).unwrap_or(0);
    }
    Ok(sum)
}

/// Threads of a process.
///
/// # Errors
/// When there is no such process.
pub fn threads(pid: i32) -> Result<Vec<i32>> {
    let entries = fs::read_dir(format!("/proc/{pid}/task"))
        .context("cannot read /proc/PID/task; the process may have exited")?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Returns the proportional set size (PSS) of a process, in KiB.
///
/// # Errors
/// The process does not exist.
pub fn memory_kib(pid: i32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"));
    let text = text.context("cannot read /proc/PID/smaps_rollup; the process may have exited")?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"));
    let number = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok());
    number.context("/proc/PID/smaps_rollup has no PSS value")
}

/// Returns the resident memory of a process, in KiB. For a large process it is quicker to read than
/// the PSS.
///
/// # Errors
/// When there is no such process.
pub fn resident_kib(pid: i32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))
        .context("cannot read /proc/PID/status; the process may have exited")?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let number = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok());
    number.context("/proc/PID/status has no VmRSS value")
}

/// Returns the bytes sent over loopback by the whole machine, an upper bound for any one program.
///
/// # Errors
/// `/proc` cannot be read.
pub fn loopback_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/net/dev").context("cannot read /proc/net/dev")?;
    let line = text.lines().find_map(|line| line.trim().strip_prefix("lo:"));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.context("there is no loopback in /proc/net/dev")
}

/// Returns the pids of all processes.
///
/// # Errors
/// `/proc` cannot be read.
pub fn processes() -> Result<impl Iterator<Item = i32>> {
    let entries = fs::read_dir("/proc").context("cannot list processes")?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

/// Returns the pid of the process called `name` that has `mark` in its command line.
///
/// # Errors
/// There is not exactly one such process.
pub fn find_process(name: &str, mark: &str) -> Result<i32> {
    let is_match = |pid: &i32| {
        let comm = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        comm.trim_end() == name && String::from_utf8_lossy(&command).contains(mark)
    };

    let found = Vec::from_iter(processes()?.filter(is_match));
    match found.as_slice() {
        [pid] => Ok(*pid),
        _ => anyhow::bail!(
            "found {} {name} processes with {mark} in their command line; expected 1",
            found.len()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_summed_with_or_without_children() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 2 3 4 10 20 300 4000 20 0";
        assert_eq!(ticks(stat, false), Some(30));
        assert_eq!(ticks(stat, true), Some(4330));
        assert_eq!(ticks("7 (a) S 1", false), None);
    }

    #[test]
    fn measures_resource_usage_of_process() {
        let pid = i32::try_from(std::process::id()).expect("the pid should fit in i32");
        let begin = cpu_nanoseconds(pid).expect("CPU time should be readable");
        let mut work = 0u64;
        while cpu_nanoseconds(pid).expect("CPU time should be readable") == begin {
            work = std::hint::black_box(work + 1);
        }

        assert!(memory_kib(pid).expect("memory usage should be readable") > 100.0);
        assert!(resident_kib(pid).expect("memory usage should be readable") > 100.0);
        assert!(context_switches(pid).expect("context switches should be readable") > 0);
        assert!(threads(pid).expect("the threads should be listed").contains(&pid));
        loopback_bytes().expect("loopback traffic should be readable");
        cpu_seconds(pid, true).expect("CPU time should be readable");
        find_process("no-such-program", "x").expect_err("no process should match");
    }
}
