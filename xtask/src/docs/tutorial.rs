//! Runs the commands of one section of the manual, and compares their output with the page.
//!
//! In a `console` block, a line that starts with `$ ` is a command. Each following line must appear
//! in the command's output, where `…` matches any text. The first command must be `mezzo dev`.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::{between, read_source};
use crate::cargo;

const PAGE: &str = "docs/apps/containers.md";
const HEADING: &str = "\n## Run a task\n";

/// Time limit for one command to print the expected output.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Commands that run only once, because they change the cluster. All other commands are retried
/// until their output matches the page.
const NOT_REPEATED: [&str; 2] = ["mezzo run", "mezzo kill"];
/// An extra command that runs after the tutorial's commands, so that the cluster also exports the
/// quota metrics.
const SET_QUOTA: Step<'static> =
    Step { command: "mezzo quota set eng --guarantee cpus:0.1 --limit cpus:1", expected: "" };

/// A daemon's metrics, fetched after each tutorial command and concatenated. Fetching them only
/// once would miss the metrics that exist only while a task runs.
#[derive(Default)]
pub struct Scrape {
    /// Responses of `/metrics`.
    pub prometheus: String,
    /// Responses of `/metrics/snapshot`.
    pub snapshot: String,
}

/// The metrics of the tutorial's cluster.
#[derive(Default)]
pub struct Scrapes {
    pub master: Scrape,
    pub agent: Scrape,
}

/// Runs the tutorial with the `mezzo` in the directory `binaries`. Needs root.
///
/// # Errors
/// When a command fails or prints unexpected output.
pub fn run(binaries: &Path) -> Result<Scrapes> {
    let page = read_source(PAGE)?;
    let section = between(&page, HEADING, "\n## ").next();
    let section = section.with_context(|| format!("{PAGE} lacks the heading {HEADING:?}"))?;
    in_network_namespace(binaries, || run_steps(binaries, &steps(section)))
        .with_context(|| format!("the commands in {PAGE} failed"))
}

/// Calls `work` in a new network namespace, where the default ports are free.
pub(super) fn in_network_namespace<T: Send>(
    binaries: &Path,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    // Only this thread and its children enter the namespace.
    let isolated = || {
        unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
        shell(binaries, "ip link set lo up")?;
        work()
    };
    std::thread::scope(|scope| scope.spawn(isolated).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run_steps(binaries: &Path, steps: &[Step<'_>]) -> Result<Scrapes> {
    let (start, steps) = steps.split_first().context("the page has no commands")?;
    ensure!(start.command == "mezzo dev", "the first command must be `mezzo dev`");
    let _cluster = Cluster::dev(binaries, start, &[])?;

    let mut scrapes = Scrapes::default();
    for step in steps.iter().chain([&SET_QUOTA]) {
        step.run(binaries, "")?;
        for (scrape, port) in [(&mut scrapes.master, 5050), (&mut scrapes.agent, 5051)] {
            let url = format!("127.0.0.1:{port}/metrics");
            let accept = "Accept: application/openmetrics-text";
            scrape.prometheus += &shell(binaries, &format!("curl -fsS -H '{accept}' {url}"))?;
            scrape.snapshot += &shell(binaries, &format!("curl -fsS {url}/snapshot"))?;
        }
    }
    Ok(scrapes)
}

/// A command of the page and the output that the page shows.
pub(super) struct Step<'a> {
    pub command: &'a str,
    pub expected: &'a str,
}

impl Step<'_> {
    /// Runs the command after the shell commands in `setup`, and checks its output.
    pub(super) fn run(&self, binaries: &Path, setup: &str) -> Result<()> {
        println!("$ {}", self.command);
        let attempt = || self.check(&shell(binaries, &format!("{setup}{}", self.command))?);
        if NOT_REPEATED.iter().any(|prefix| self.command.starts_with(prefix)) {
            attempt()
        } else {
            retry(attempt)
        }
    }

    fn check(&self, output: &str) -> Result<()> {
        for expected in self.expected.lines() {
            let found = output.lines().any(|line| matches(expected, line));
            ensure!(
                found,
                "`{}` did not print `{expected}`; its output was:\n{output}",
                self.command
            );
        }
        Ok(())
    }
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let texts = between(page, "```console", "```").flat_map(|block| block.split("\n$ ").skip(1));
    let steps = texts.map(|text| {
        // A backslash continues the command on the next line.
        let mut ends = text.match_indices('\n').map(|(index, _)| index);
        let end = ends.find(|index| !text[..*index].ends_with('\\')).unwrap_or(text.len());
        Step { command: &text[..end], expected: text[end..].trim() }
    });
    steps.collect()
}

/// Returns whether `line` matches `pattern`. Runs of spaces count as one space, and `…` matches any
/// text.
pub(super) fn matches(pattern: &str, line: &str) -> bool {
    // Surround the pattern and the line with line breaks, so that the pattern must match the whole
    // line.
    let normalize =
        |text: &str| format!("\n{}\n", Vec::from_iter(text.split_whitespace()).join(" "));
    let pattern = normalize(pattern);
    let line = normalize(line);
    pattern
        .split('…')
        .try_fold(line.as_str(), |rest, part| Some(rest.split_once(part)?.1))
        .is_some()
}

/// Repeats `attempt` until it succeeds or [`TIMEOUT`] has passed.
fn retry(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Builds a command without the caller's environment, which may select another cluster or a proxy.
pub(super) fn command(binaries: &Path, program: &str) -> Command {
    let mut path = binaries.as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut command = Command::new(program);
    command.env_clear().env("PATH", path).env("MEZZO_CONTEXTS_FILE", "").stdin(Stdio::null());
    command
}

/// Runs a shell command and returns its stdout, followed by its stderr.
fn shell(binaries: &Path, line: &str) -> Result<String> {
    let mut shell = command(binaries, "timeout");
    shell.args(["--signal=KILL", &TIMEOUT.as_secs().to_string(), "sh", "-c", line]);
    let output = shell
        .output()
        .with_context(|| format!("cannot start `{}`", cargo::format_command(&shell)))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "`{line}` ended with {}:\n{text}", output.status);
    Ok(text)
}

/// A process that runs a cluster. Dropping it sends SIGTERM, which stops the tasks and removes
/// their cgroups.
pub(super) struct Cluster {
    process: Child,
    directory: TempDir,
}

impl Cluster {
    /// Creates a temporary directory for the cluster, passes it to `build`, and starts the command
    /// that `build` returns.
    pub(super) fn start(build: impl FnOnce(&Path) -> Command) -> Result<Cluster> {
        // Tasks that do not run as root must reach their sandboxes.
        let permissions = Permissions::from_mode(0o755);
        let directory =
            tempfile::Builder::new().prefix("mezzo-docs-").permissions(permissions).tempdir()?;
        let stdout = File::create(directory.path().join("stdout"))?;
        let process = build(directory.path()).stdout(stdout).spawn();
        Ok(Cluster { process: process.context("cannot start the cluster")?, directory })
    }

    /// Starts `mezzo dev` with these environment variables, and waits until it prints the output in
    /// `start.expected`.
    pub(super) fn dev(
        binaries: &Path,
        start: &Step<'_>,
        variables: &[(&str, &Path)],
    ) -> Result<Cluster> {
        let cluster = Cluster::start(|directory| {
            let mut dev = command(binaries, "mezzo");
            dev.args(["dev", "--data-dir"]).arg(directory).envs(variables.iter().copied());
            dev
        })?;
        let stdout = cluster.directory.path().join("stdout");
        retry(|| start.check(&std::fs::read_to_string(&stdout)?))?;
        Ok(cluster)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGTERM);
        if retry(|| self.process.try_wait()?.map(drop).context("the cluster is still running"))
            .is_err()
        {
            eprintln!("warning: killing the cluster, which did not stop; its tasks may remain");
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_console_blocks() {
        let steps = steps("```sh\n$ no\n```\n```console\n$ a \\\n  b\nout\n$ c\n$ d\n```\n$ no\n");
        let steps = Vec::from_iter(steps.iter().map(|step| (step.command, step.expected)));
        assert_eq!(steps, [("a \\\n  b", "out"), ("c", ""), ("d", "")]);
    }

    #[test]
    fn matches_whole_lines_with_wildcards() {
        assert!(matches("web  …  healthy …", "web running  healthy 3s"));
        assert!(!matches("web  …  healthy …", "web running unhealthy 3s"));
        assert!(!matches("hello", "hello world"));
    }
}
