//! Error messages, warnings and notes on stderr.

use std::error::Error;
use std::fmt::Write as _;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use mezzo_sdk::{ConnectError, ErrorCode, OperatorError, ServerKind};

use crate::output::terminal;

/// Default exit code of a failed command.
const FAILED: u8 = 1;

/// Exit code after a broken pipe; shells report SIGPIPE with the same code.
pub(crate) const BROKEN_PIPE: u8 = 141;

/// Error of a command: a message, its causes, and a hint.
#[derive(Debug)]
pub(crate) struct Failure {
    message: String,
    causes: Vec<String>,
    hint: Option<String>,
    code: u8,
    #[cfg(feature = "daemons")]
    needs_restart: bool,
    is_master_unavailable: bool,
    error_code: Option<ErrorCode>,
    unknown_name: Option<Box<str>>,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Failure {
            message: message.into(),
            causes: Vec::new(),
            hint: None,
            code: FAILED,
            #[cfg(feature = "daemons")]
            needs_restart: false,
            is_master_unavailable: false,
            error_code: None,
            unknown_name: None,
        }
    }

    /// Creates a failure. `message` says what failed; `error` and its sources say why.
    pub(crate) fn from_error(message: impl Into<String>, error: &dyn Error) -> Self {
        let mut failure = Failure::new(message);
        failure.push_cause(error);
        failure
    }

    /// Uses the error as the message and its sources as the causes.
    pub(crate) fn of(error: &dyn Error) -> Self {
        let mut failure = Failure::new(error.to_string());
        if let Some(source) = error.source() {
            failure.push_cause(source);
        }
        failure
    }

    /// Creates the failure of a command that `signal` has stopped, with the exit code that a shell
    /// would report.
    pub(crate) fn interrupted(message: String, signal: u8) -> Self {
        Failure { code: 128 + signal, ..Failure::new(message) }
    }

    fn push_cause(&mut self, error: &dyn Error) {
        let mut next = Some(error);
        while let Some(cause) = next {
            let text = cause.to_string();
            // Skip a cause that the previous cause already includes: network errors often repeat
            // the text of their source.
            let is_duplicate = self.causes.last().is_some_and(|last| last.contains(&text))
                || self.message.contains(&text);
            if !is_duplicate && text != "transport error" {
                self.causes.push(text);
            }
            next = cause.source();
        }
    }

    /// Begins the message with the larger step that has failed, such as `could not build web`.
    pub(crate) fn context(mut self, step: &str) -> Self {
        self.message = format!("{step}: {}", self.message);
        self
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Records that no app or task has this name, so that similar names can replace the hint.
    pub(crate) fn with_unknown_name(mut self, name: &str) -> Self {
        self.unknown_name = Some(name.into());
        self
    }

    pub(crate) fn unknown_name(&self) -> Option<&str> {
        self.unknown_name.as_deref()
    }

    /// Marks the failure as one that a restart resolves. The program then re-executes itself with
    /// the same arguments.
    #[cfg(feature = "daemons")]
    pub(crate) fn with_restart(mut self) -> Self {
        self.needs_restart = true;
        self
    }

    /// Returns whether the program should restart.
    #[cfg(feature = "daemons")]
    pub(crate) fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    /// Returns whether the request failed because no master could process it. Returns `false` if a
    /// master refused it.
    pub(crate) fn is_master_unavailable(&self) -> bool {
        self.is_master_unavailable
    }

    /// Returns the cause that an unavailable server has named.
    pub(crate) fn error_code(&self) -> Option<ErrorCode> {
        self.error_code
    }

    /// Returns a silent failure for a closed output pipe.
    pub(crate) fn broken_pipe() -> Self {
        Failure { code: BROKEN_PIPE, ..Failure::new("") }
    }

    /// Prints the failure and returns the exit code.
    pub(crate) fn exit(&self) -> ExitCode {
        self.report();
        ExitCode::from(self.code)
    }

    /// Prints the failure.
    pub(crate) fn report(&self) {
        if !self.message.is_empty() {
            // If stderr is closed, the error cannot be reported anywhere.
            let _ = std::io::stderr().write_all(self.render(colored()).as_bytes());
        }
    }

    /// Returns the message and its causes on one line.
    pub(crate) fn without_hint(&self) -> String {
        [std::slice::from_ref(&self.message), &self.causes].concat().join(": ")
    }

    pub(crate) fn causes(&self) -> &[String] {
        &self.causes
    }

    /// Returns the exit code.
    pub(crate) fn code(&self) -> u8 {
        self.code
    }

    fn render(&self, colored: bool) -> String {
        let (error, hint, reset) =
            if colored { ("\x1b[1;31m", "\x1b[1;36m", "\x1b[0m") } else { ("", "", "") };
        let mut text = format!("{error}error:{reset} {}\n", terminal::escape_lines(&self.message));
        for cause in &self.causes {
            let _ = writeln!(text, "  because: {}", terminal::escape_lines(cause));
        }
        if let Some(hint_text) = &self.hint {
            let _ = writeln!(text, "{hint}hint:{reset} {}", terminal::escape_lines(hint_text));
        }
        text
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

/// Prints an informational line on stderr.
pub(crate) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", terminal::escape_lines(text));
}

/// Prints a warning on stderr.
pub(crate) fn warn(text: &str) {
    let (mark, reset) = if colored() { ("\x1b[1;33m", "\x1b[0m") } else { ("", "") };
    let _ = writeln!(std::io::stderr(), "{mark}warning:{reset} {}", terminal::escape_lines(text));
}

/// Returns whether to use colour: stderr is a terminal and `NO_COLOR` is not set (no-color.org).
fn colored() -> bool {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !no_color && std::io::stderr().is_terminal()
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let is_master_unavailable = matches!(
            &error,
            ConnectError::Unreachable { server: ServerKind::Master, .. }
                | ConnectError::NotReady { server: ServerKind::Master, .. }
        );
        let mut failure = Failure { is_master_unavailable, ..Failure::of(&error) };
        if let ConnectError::NotReady { error_code, .. } = error {
            failure.error_code = error_code;
        }

        let names_master = matches!(
            &error,
            ConnectError::Address { server: ServerKind::Master, .. }
                | ConnectError::File { server: ServerKind::Master, .. }
                | ConnectError::Undetected { server: ServerKind::Master, .. }
                | ConnectError::Unreachable { server: ServerKind::Master, .. }
                | ConnectError::Protocol { server: ServerKind::Master, .. }
        );
        if names_master {
            failure.hint(
                "--master HOST:PORT[,HOST:PORT...] or MEZZO_MASTER selects other masters; \
                 zk://..., srv://... and file:///... also work. For a cluster of `mezzo cluster \
                 init`, use `mezzo login`, or run this command as root on a master",
            )
        } else {
            failure
        }
    }
}

impl From<OperatorError> for Failure {
    fn from(error: OperatorError) -> Self {
        // The server's address and the name of its call do not help with a denial.
        if let OperatorError::Refused { code: 403, message, .. } = &error
            && !message.trim().is_empty()
        {
            return Failure::new(message.trim());
        }

        // Also treat code 500 as an unavailable master, because the SDK reports HTTP/2 protocol
        // errors with that code.
        let is_master_unavailable = matches!(
            &error,
            OperatorError::Lost { server: ServerKind::Master, .. }
                | OperatorError::Refused { server: ServerKind::Master, code: 500, .. }
        );

        let mut failure = Failure { is_master_unavailable, ..Failure::of(&error) };
        if let OperatorError::Lost { error_code, .. } = error {
            failure.error_code = error_code;
        }
        failure
    }
}

/// Treats every I/O error as a failure to write to stdout.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Failure::broken_pipe()
        } else {
            Failure::from_error("could not write to stdout", &error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_listed_once_and_the_hint_comes_last() {
        let cause = std::io::Error::other("connection refused");
        let failure = Failure::from_error("no master", &cause).hint("start one");
        assert_eq!(
            failure.render(false),
            "error: no master\n  because: connection refused\nhint: start one\n"
        );
        let failure = Failure::from_error("connection refused", &cause);
        assert_eq!(failure.render(false), "error: connection refused\n");
        assert!(failure.render(true).starts_with("\x1b[1;31merror:\x1b[0m "));
    }

    #[test]
    fn messages_cannot_control_the_terminal() {
        let failure = Failure::new("task 'a\u{1b}[2J' ended").hint("b\r");
        assert_eq!(failure.render(false), "error: task 'a\\u{1b}[2J' ended\nhint: b\\r\n");
    }

    #[test]
    fn denial_omits_the_name_of_the_call() {
        let status = |code| OperatorError::Refused {
            server: ServerKind::Master,
            address: "m:1".to_owned(),
            call: "DRAIN_AGENT".to_owned(),
            code,
            message: "no\n".to_owned(),
        };
        assert_eq!(Failure::from(status(403)).render(false), "error: no\n");
        assert!(Failure::from(status(400)).render(false).contains("DRAIN_AGENT"));
    }

    #[test]
    fn broken_pipe_is_silent() {
        let failure = Failure::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert_eq!((failure.code, failure.message.as_str()), (BROKEN_PIPE, ""));
    }

    #[test]
    fn invalid_master_address_gets_hint() {
        let error = ConnectError::Address {
            server: ServerKind::Master,
            address: "::".to_owned(),
            problem: "no".to_owned(),
        };
        let text = Failure::from(error).render(false);
        assert!(text.contains("MEZZO_MASTER") && text.contains("\"::\""), "{text}");
    }
}
