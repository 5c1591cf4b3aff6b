//! Detects test binaries that hang, kills their process trees and names the tests.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::cargo::format_command;
use crate::failures::Failures;

/// Time without output that counts as a hang. The slowest test, which covers the Debian package, needs a third of this
/// time.
const HANG_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `cargo test` or another test program, and forwards its output. If it prints nothing for twenty minutes, its child
/// processes are killed. Cargo then continues with the next test binary.
///
/// # Errors
/// When the command cannot be started or fails, or when a test hangs. The error names the hung or failed tests,
/// or repeats the last error message on stderr.
pub fn run_tests(command: Command) -> Result<()> {
    run(command, HANG_TIMEOUT)
}

enum Event {
    Line(String),
    ErrorLine(String),
    Exited(std::io::Result<ExitStatus>),
}

fn run(mut command: Command, hang_timeout: Duration) -> Result<()> {
    let command_line = format_command(&command);
    println!("$ {command_line}");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut cargo = command.spawn().with_context(|| format!("cannot start `{command_line}`"))?;
    let pid = i32::try_from(cargo.id())?;
    let stdout = cargo.stdout.take().context("cargo's output is not piped")?;
    let stderr = cargo.stderr.take().context("cargo's errors are not piped")?;
    let (sender, events) = mpsc::channel();
    let (stderr_sender, exit_sender) = (sender.clone(), sender.clone());
    std::thread::spawn(move || forward(stdout, std::io::stdout(), &sender, Event::Line));
    std::thread::spawn(move || {
        forward(stderr, std::io::stderr(), &stderr_sender, Event::ErrorLine)
    });
    // Ignore a send error: it means that this function has already returned and no longer needs the exit status.
    std::thread::spawn(move || exit_sender.send(Event::Exited(cargo.wait())).ok());
    let (mut slow, mut hung) = (SlowTests::default(), Vec::new());
    let mut failures = Failures::default();
    let mut deadline = Instant::now() + hang_timeout;
    let status = loop {
        match events.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(Event::Line(line)) => {
                deadline = Instant::now() + hang_timeout;
                slow.parse_line(&line);
                failures.parse_line(&line);
            }
            // Output on stderr shows no progress, because the daemons of a hanging test may keep logging.
            Ok(Event::ErrorLine(line)) => failures.parse_error_line(&line),
            Ok(Event::Exited(status)) => break status?,
            Err(_) => {
                deadline = Instant::now() + hang_timeout;
                hung.extend(std::mem::take(&mut slow.tests));
                eprintln!(
                    "error: no output for {} s; these tests hang: {hung:?}",
                    hang_timeout.as_secs()
                );
                children(pid).into_iter().for_each(kill_tree);
            }
        }
    };
    // Read the remaining output with a timeout: a leaked process may keep the pipe open forever.
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while let Ok(event) = events.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        match event {
            Event::Line(line) => failures.parse_line(&line),
            Event::ErrorLine(line) => failures.parse_error_line(&line),
            Event::Exited(_) => {}
        }
    }
    if !hung.is_empty() {
        bail!("these tests hung: {}", hung.join(", "));
    }
    if !failures.is_empty() {
        bail!("{failures}");
    }
    if !status.success() {
        bail!("`{command_line}` ended with {status}:{}", failures.explanation());
    }
    Ok(())
}

/// Copies each line to `to`, even if it is not UTF-8, and sends it to the channel.
fn forward(
    from: impl Read,
    mut to: impl Write,
    sender: &mpsc::Sender<Event>,
    event: fn(String) -> Event,
) {
    let (mut from, mut line) = (BufReader::new(from), Vec::new());
    while from.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
        // Keep going if the output is closed: the exit status still reports the result.
        let _ = to.write_all(&line);
        let _ = sender.send(event(String::from_utf8_lossy(&line).into_owned()));
        line.clear();
    }
}

/// Tests that libtest reports as running for over a minute.
#[derive(Default)]
struct SlowTests {
    tests: BTreeSet<String>,
}

impl SlowTests {
    fn parse_line(&mut self, line: &str) {
        let Some(rest) = line.strip_prefix("test ") else { return };
        if let Some((test, _)) = rest.split_once(" has been running for over") {
            self.tests.insert(test.to_owned());
        } else if let Some((test, _)) = rest.split_once(" ... ") {
            self.tests.remove(test);
        }
    }
}

/// Kills a process and its descendants. Misses processes that were already orphaned.
fn kill_tree(pid: i32) {
    let children = children(pid);
    // The process may have exited by itself.
    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    children.into_iter().for_each(kill_tree);
}

fn children(pid: i32) -> Vec<i32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
    lists
        .flat_map(|list| Vec::from_iter(list.split(' ').filter_map(|pid| pid.parse().ok())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_slow_test_until_it_finishes() {
        let mut slow = SlowTests::default();
        for line in [
            "test a::b has been running for over 60 seconds",
            "test c has been running for over 60 seconds",
            "test d ... ok",
            "test c ... ok",
        ] {
            slow.parse_line(line);
        }
        assert_eq!(Vec::from_iter(slow.tests), ["a::b"]);
    }

    fn script(text: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", text]);
        shell
    }

    #[test]
    fn kills_and_names_hanging_test() {
        let hanging_script =
            script("echo 'test a::b has been running for over 60 seconds'; sleep 1000; true");
        let error = run(hanging_script, Duration::from_millis(300))
            .expect_err("the hang should be reported");
        assert!(error.to_string().ends_with("hung: a::b"), "{error}");
    }

    #[test]
    fn accepts_binary_output_and_reports_exit_status() {
        run(script(r"printf '\377\n'; echo more; sleep 3 &"), HANG_TIMEOUT)
            .expect("the command should succeed");
        let error = run(script("echo cause >&2; exit 3"), HANG_TIMEOUT)
            .expect_err("the failure should be reported");
        assert!(error.to_string().ends_with("exit status: 3:\n    cause"), "{error}");
    }

    #[test]
    fn kills_process_tree() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sleep 1000 & echo $!; wait"]);
        let mut shell = shell.stdout(Stdio::piped()).spawn().expect("the process should start");
        let mut line = String::new();
        let stdout = shell.stdout.take().expect("the output should be piped");
        BufReader::new(stdout).read_line(&mut line).expect("the shell should print a pid");
        let sleeper: i32 = line.trim().parse().expect("the line should be a pid");
        let shell_pid = i32::try_from(shell.id()).expect("the pid should fit in i32");
        assert_eq!(children(shell_pid), [sleeper]);
        kill_tree(shell_pid);
        assert!(!shell.wait().expect("the process should exit").success());
    }
}
