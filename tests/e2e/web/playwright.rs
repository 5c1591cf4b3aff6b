//! Runs a file of `web/e2e` in Chromium. The suite `ecosystem` installs Playwright and the browser.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use mezzo_tests_harness::{binary, end_of, scaled_timeout};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A running Playwright process, which ends by its own timeouts.
pub(super) struct Playwright {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Playwright {
    /// Starts `web/e2e/NAME.spec.ts` against the master at `address`. Screenshots of failures go to
    /// `web/test-results/NAME`.
    pub(super) fn start(name: &str, address: &str) -> Playwright {
        Playwright::start_with(name, &[("MEZZO_MASTER", address.to_owned())])
    }

    /// Like [`start`](Self::start), with the variables by which the browser test finds its cluster.
    pub(super) fn start_with(name: &str, variables: &[(&str, String)]) -> Playwright {
        let mut child = Command::new("node")
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../web"))
            .args(["node_modules/@playwright/test/cli.js", "test"])
            .args([format!("e2e/{name}.spec.ts"), format!("--output=test-results/{name}")])
            .env_remove("MEZZO_MASTER")
            .envs(variables.iter().cloned())
            .env("TEST_PROGRAM", binary("mezzo").expect("the binary should be built"))
            .env("TEST_TIMEOUT_MS", scaled_timeout(90).as_millis().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Node.js should be installed");
        let stdout = child.stdout.take().expect("the output should be piped");
        Playwright { child, output: BufReader::new(stdout).lines() }
    }

    /// Waits until the browser test calls `askHarness(request)`.
    #[track_caller]
    pub(super) fn wait_for(&mut self, request: &str) {
        let expected = format!("harness: {request}");
        assert!(self.lines().any(|line| line == expected), "the test ended before '{request}'");
    }

    #[track_caller]
    pub(super) fn expect_success(mut self) {
        // Reading a line prints it.
        self.lines().for_each(drop);
        let status = end_of(&mut self.child).expect("Playwright should exit");
        assert!(status.success(), "the browser test failed; see its output above");
    }

    fn lines(&mut self) -> impl Iterator<Item = String> {
        self.output.by_ref().map_while(Result::ok).inspect(|line| println!("{line}"))
    }
}

impl Drop for Playwright {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // SIGINT lets Playwright close its browser. The process may exit at any moment.
            let _ = kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGINT);
            let _ = end_of(&mut self.child);
        }
    }
}
