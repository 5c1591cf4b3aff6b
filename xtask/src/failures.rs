//! A short summary of the failed tests, printed at the end of a long `cargo test` log.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// Maximum length of a message in the summary. The log has the full message.
const MESSAGE_BYTES: usize = 240;
/// Number of lines from stderr that explain a crash: the binary's last output, and three lines from cargo.
const ERROR_LINES: usize = 8;

/// Failed tests with the location and first line of each panic, parsed from libtest's output. Also lists the test
/// binaries that crashed, because libtest then names no test.
#[derive(Default)]
pub struct Failures {
    tests: BTreeMap<String, Vec<String>>,
    /// The test whose output is being read.
    current: Option<String>,
    /// True if the previous line was a panic location, so that the next line is the message.
    at_message: bool,
    last_errors: VecDeque<String>,
    /// The last line on stderr that starts with `error:`, and the first lines after it.
    final_error: Vec<String>,
    /// The last lines on stderr at each crash.
    crashes: Vec<String>,
}

impl Failures {
    /// Reads one line of output.
    pub fn parse_line(&mut self, line: &str) {
        let line = line.trim_end();
        if let Some(test) =
            line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"))
        {
            self.tests.entry(test.to_owned()).or_default();
        } else if let Some(test) =
            line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----"))
        {
            self.current = Some(test.to_owned());
            self.tests.entry(test.to_owned()).or_default();
        } else if line == "failures:" {
            self.current = None;
        } else if let Some(test) = self.current.as_ref().and_then(|name| self.tests.get_mut(name)) {
            if let Some((_, location)) = line.split_once("panicked at ") {
                test.push(location.to_owned());
                self.at_message = true;
                return;
            }
            if self.at_message {
                test.push(line.chars().take(MESSAGE_BYTES).collect());
            }
        }
        self.at_message = false;
    }

    /// Reads one line of stderr.
    pub fn parse_error_line(&mut self, line: &str) {
        let line = line.trim();
        if line.is_empty() {
            return;
        }
        if self.last_errors.len() == ERROR_LINES {
            self.last_errors.pop_front();
        }
        let shortened: String = line.chars().take(MESSAGE_BYTES).collect();
        if line.starts_with("error:") {
            self.final_error = vec![shortened.clone()];
        } else if (1..ERROR_LINES).contains(&self.final_error.len()) {
            self.final_error.push(shortened.clone());
        }
        self.last_errors.push_back(shortened);
        if line.starts_with("process didn't exit successfully") {
            self.crashes.push(indent(&self.last_errors));
        }
    }

    /// Returns the start of the last error message on stderr, or else the last lines of stderr. Each line is indented.
    pub fn explanation(&self) -> String {
        if self.final_error.is_empty() {
            indent(&self.last_errors)
        } else {
            indent(&self.final_error)
        }
    }

    /// Returns whether the output showed no failed test and no crash.
    pub fn is_empty(&self) -> bool {
        self.tests.is_empty() && self.crashes.is_empty()
    }
}

fn indent<'a>(lines: impl IntoIterator<Item = &'a String>) -> String {
    lines.into_iter().flat_map(|line| ["\n    ", line]).collect()
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed", self.tests.len() + self.crashes.len())?;
        for (test, panics) in &self.tests {
            write!(f, "\n  {test}: {}", panics.join(" "))?;
        }
        for crash in &self.crashes {
            write!(f, "\n  a test binary crashed:{crash}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_crashed_binary_with_its_last_words() {
        let errors = "\
fatal runtime error: stack overflow
error: test failed, to rerun pass `-p a --lib`

Caused by:
  process didn't exit successfully: `a-1234` (signal: 6, SIGABRT: process abort signal)
     Running unittests src/lib.rs (b-5678)";
        let mut failures = Failures::default();
        errors.lines().for_each(|line| failures.parse_error_line(line));
        let summary = failures.to_string();
        assert!(summary.starts_with("1 failed\n  a test binary crashed:\n    fatal"), "{summary}");
        assert!(summary.ends_with("SIGABRT: process abort signal)"), "{summary}");
    }

    #[test]
    fn explanation_starts_at_the_last_error_message() {
        let mut failures = Failures::default();
        let lines = ["error: earlier", "a log line", "error: task lost"];
        lines.into_iter().chain(["detail"; 20]).for_each(|line| failures.parse_error_line(line));
        assert!(failures.explanation().starts_with("\n    error: task lost\n    detail"));
    }

    #[test]
    fn lists_failed_tests_with_panic_messages() {
        let output = "\
test a::passes ... ok
test a::breaks ... FAILED
test b ... FAILED

failures:

---- a::breaks stdout ----
some output

thread 'a::breaks' (4711) panicked at src/a.rs:3:5:
assertion `left == right` failed: they differ
  left: 1
 right: 2

---- b stdout ----
Error: gone

failures:
    a::breaks
    b

test result: FAILED. 1 passed; 2 failed";
        let mut failures = Failures::default();
        assert!(failures.is_empty());
        output.lines().for_each(|line| failures.parse_line(line));
        assert_eq!(
            failures.to_string(),
            "2 failed\n  a::breaks: src/a.rs:3:5: assertion `left == right` failed: they differ\n  b: "
        );
    }
}
