//! One run of restic.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::thread;
use std::time::Instant;

use mezzo_backups::{ErrorKind, StepError, printable};

use crate::diagnosis::{Diagnosis, Message, Remarks, io_failure};

/// Time without progress after which a small request fails. Two such failures end the run.
const QUERY_STALL: &str = "15s";
/// The same for packs of many megabytes, which a busy server may take long to store.
const TRANSFER_STALL: &str = "60s";
/// A longer line of standard error is read in parts. The storage chooses the texts of its errors.
const LINE_BYTES_MAX: u64 = 16 * 1024;
/// restic prints a line for each file that it cannot read, and the first lines tell the cause.
const LOGGED_LINES_MAX: usize = 100;

/// The subcommand, the arguments and the input of a run.
pub(crate) struct Call {
    arguments: Vec<OsString>,
    stall: &'static str,
    input: Option<File>,
    directory: Option<PathBuf>,
}

impl Call {
    /// Returns a call that makes only small requests.
    pub(crate) fn query(arguments: &[&str]) -> Call {
        let arguments = arguments.iter().map(OsString::from).collect();
        Call { arguments, stall: QUERY_STALL, input: None, directory: None }
    }

    /// Returns a call that sends or receives packs.
    pub(crate) fn transfer(arguments: &[&str]) -> Call {
        Call { stall: TRANSFER_STALL, ..Call::query(arguments) }
    }

    pub(crate) fn arguments(mut self, more: impl IntoIterator<Item: Into<OsString>>) -> Call {
        self.arguments.extend(more.into_iter().map(Into::into));
        self
    }

    /// Adds the option `name` once for each of the `values`.
    pub(crate) fn options(self, name: &str, values: impl IntoIterator<Item: AsRef<str>>) -> Call {
        self.arguments(values.into_iter().map(|value| format!("{name}={}", value.as_ref())))
    }

    pub(crate) fn input(self, file: File) -> Call {
        Call { input: Some(file), ..self }
    }

    /// Sets the working directory.
    pub(crate) fn directory(self, path: &Path) -> Call {
        Call { directory: Some(path.to_owned()), ..self }
    }

    /// Appends the call to `command`, and runs it. `read` gets the standard output. The standard
    /// error goes to that of this process.
    pub(crate) fn run<T: Send>(
        &self,
        mut command: Command,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send,
    ) -> Result<(T, Remarks), StepError> {
        let spawned = self.spawn(&mut command);
        let program = Path::new(command.get_program());
        let (mut child, stdout, stderr) = spawned.map_err(io_failure("start", program))?;

        let mut diagnosis = Diagnosis::default();
        let (watched, output) = thread::scope(|scope| {
            let reader = scope.spawn(move || {
                let mut stdout = BufReader::new(stdout);
                let output = read(&mut stdout);
                // A closed pipe would kill restic, and hide its own error.
                io::copy(&mut stdout, &mut io::sink()).and(output)
            });

            let watched = watch(stderr, &mut diagnosis);
            if watched.is_err() {
                // After a gentler signal, restic would wait for the storage to remove its lock.
                let _ = child.kill();
            }
            (watched, reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });

        let status = child.wait().map_err(io_failure("wait for", program))?;
        watched?;
        let remarks = diagnosis.conclude(status)?;
        Ok((output.map_err(io_failure("process the output of", program))?, remarks))
    }

    /// Returns the process with its standard output and error.
    fn spawn(&self, command: &mut Command) -> io::Result<(Child, ChildStdout, ChildStderr)> {
        let input = match &self.input {
            Some(file) => Stdio::from(file.try_clone()?),
            None => Stdio::null(),
        };
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        command.arg(format!("--stuck-request-timeout={}", self.stall)).args(&self.arguments);
        let mut child =
            command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;

        let pipes = child.stdout.take().zip(child.stderr.take());
        let (stdout, stderr) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((child, stdout, stderr))
    }
}

/// Reads standard error to its end. Fails as soon as a line shows that the run cannot succeed.
fn watch(stderr: ChildStderr, diagnosis: &mut Diagnosis) -> Result<(), StepError> {
    let mut stderr = BufReader::new(stderr);
    let mut line_count = 0;

    loop {
        let mut bytes = Vec::new();
        let length = stderr.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
        if length.map_err(|error| ErrorKind::Other.because(error))? == 0 {
            return Ok(());
        }

        let line = String::from_utf8_lossy(&bytes);
        let message = Message::parse(line.trim());
        line_count += 1;
        if line_count <= LOGGED_LINES_MAX && !message.is_exit() {
            eprintln!("restic: {}", printable(message.text()));
        }
        diagnosis.observe(message, Instant::now())?;
    }
}
