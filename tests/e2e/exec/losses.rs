//! Output and copies are complete, or the command says that they are not.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use mezzo_tests_harness::{Cluster, Options, Registry, binary, output, output_of};

use super::Fixture;
use crate::apps::wait;
use crate::images::assert_failed;

/// More than a small log and all buffers between task and client can hold.
const FLOOD_BYTES: usize = 40 << 20;
const LOG_BYTES: u64 = 2 << 20;
/// Shell command that prints empty lines until the file `go` exists.
const TICK: &str = "until test -e go; do echo; sleep 0.1; done";

impl Fixture {
    fn with_small_logs() -> Result<Fixture> {
        let agent_flags = vec!["--task-log-max-size=2MB".into(), "--task-log-files=2".into()];
        Ok(Fixture { cluster: Cluster::start(Options { agent_flags, ..Options::default() })? })
    }

    /// Starts `mezzo`, and stops reading its output after the first byte.
    fn stall(&self, arguments: &[&str]) -> Result<Child> {
        let mut client = self.spawn(arguments, Stdio::piped());
        let stdout = client.stdout.as_mut().expect("stdout should be piped");
        if stdout.read_exact(&mut [0]).is_err() {
            let output = output_of(client);
            bail!("mezzo {arguments:?} printed nothing: {output:?}");
        }
        Ok(client)
    }
}

#[track_caller]
fn assert_warned(output: &Output, fragment: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stderr.contains(fragment), "{}: {stderr}", output.status);
}

#[test]
fn debug_waits_for_a_slow_reader_and_readers_of_the_log_report_the_gap() -> Result<()> {
    let fixture = Fixture::with_small_logs()?;
    let registry = Registry::start()?;
    let tools = format!("--image={}", registry.push_busybox("tools", "", &[])?);
    let flood = format!("head -c {FLOOD_BYTES} /dev/zero");
    let script = format!("{TICK}; {flood}; touch written; cat");
    let mut run = fixture.stall(&["run", "-i", "--name=box", "--", "sh", "-c", &script])?;
    let sandbox = fixture.cluster.sandboxes().pop().context("the task should have a sandbox")?;
    let attach = fixture.stall(&["attach", "box"])?;
    let script = format!("{flood}; cat; echo end >&2");
    let mut debug = fixture.stall(&["debug", "-i", &tools, "box", "sh", "-c", &script])?;

    fs::write(sandbox.join("go"), "")?;
    wait("the rotation of all logs", || {
        let logs = fixture.cluster.sandboxes().into_iter().map(|path| path.join("stdout"));
        let mut sizes = logs.flat_map(fs::metadata).map(|log| log.blocks() * 512);
        (sandbox.join("written").exists() && sizes.all(|size| size < 2 * LOG_BYTES)).then_some(())
    });

    drop(debug.stdin.take());
    let debug = output_of(debug)?;
    let result = (debug.status.code(), 1 + debug.stdout.len(), &*debug.stderr);
    assert_eq!(result, (Some(0), FLOOD_BYTES, &b"end\n"[..]));

    assert_failed(&output_of(attach)?, "bytes were deleted from the log");
    assert_failed(&fixture.try_mezzo(&["cp", "box:stdout", "-"]), "bytes are missing");
    assert_warned(&fixture.try_mezzo(&["logs", "box"]), "bytes are missing");
    drop(run.stdin.take());
    assert_warned(&output_of(run)?, "bytes are missing");
    Ok(())
}

#[test]
fn run_waits_for_a_slow_reader_after_the_end_of_its_task() -> Result<()> {
    let fixture = Fixture::empty();
    let script = format!("head -c {LOG_BYTES} /dev/zero");
    let run = fixture.stall(&["run", "--", "sh", "-c", &script])?;
    // The pause is the input: it is longer than the time for which `mezzo run` waits for a silent
    // agent.
    std::thread::sleep(Duration::from_secs(18));
    let run = output_of(run)?;
    assert_eq!((run.status.code(), 1 + run.stdout.len() as u64), (Some(0), LOG_BYTES));
    Ok(())
}

#[test]
fn output_that_the_log_could_not_take_is_reported() -> Result<()> {
    let fixture = Fixture::empty();
    // The limit makes the writes of `mezzo-init` fail like a full disk, but the agent takes no
    // measures.
    let script = format!("trap '' XFSZ; {TICK}; prlimit --pid $PPID --fsize=0; printf abc >&2");
    let run = fixture.stall(&["run", "--name=box", "--", "sh", "-c", &script])?;
    let attach = fixture.stall(&["attach", "box"])?;
    let sandbox = fixture.cluster.sandboxes().pop().context("the task should have a sandbox")?;
    fs::write(sandbox.join("go"), "")?;

    let warning = "3 bytes are missing: they could not be written";
    assert_failed(&output_of(attach)?, "bytes could not be written");
    assert_warned(&output_of(run)?, warning);
    let exit_files = fixture.cluster.directory().join("run/exits");
    wait("the container's removal", || {
        (fs::read_dir(&exit_files).ok()?.count() == 0).then_some(())
    });
    assert_warned(&fixture.try_mezzo(&["logs", "box"]), warning);
    Ok(())
}

#[test]
fn cp_fails_instead_of_leaving_a_wrong_copy() -> Result<()> {
    let fixture = Fixture::start("-- sleep 1000");
    let sandbox = fixture.cluster.sandboxes().pop().context("the task should have a sandbox")?;
    let path = sandbox.join("data");
    let remote = format!("box:{}/data", sandbox.display());
    let file = File::create(&path)?;
    file.set_len(FLOOD_BYTES as u64)?;
    file.set_modified(std::time::UNIX_EPOCH)?;
    let download = fixture.stall(&["cp", &remote, "-"])?;
    file.write_all_at(b"old", 0)?;
    assert_failed(&output_of(download)?, "overwritten during the copy");

    file.set_len(3)?;
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$0\" cp \"$1\" - >/dev/full"]).arg(binary("mezzo")?).arg(&remote);
    assert_failed(&output(shell.env("MEZZO_MASTER", fixture.cluster.address()))?, "No space left");

    // This file ends before its stated size, like a file that is truncated during the upload.
    let short = "/sys/devices/system/cpu/online";
    assert_failed(&fixture.try_mezzo(&["cp", short, &remote]), "changed during the copy");
    assert_eq!(fs::read_to_string(&path)?, "old");
    assert!(!sandbox.join("data.mezzo-partial").exists());
    fixture.mezzo(&["cp", "/etc/passwd", &remote]);
    assert_eq!(fs::read(&path)?, fs::read("/etc/passwd")?);
    Ok(())
}
