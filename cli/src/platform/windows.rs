//! Windows.

use std::io::{self, IsTerminal, Write};
use std::os::windows::io::AsHandle;
use std::pin::Pin;
use std::process::ExitCode;
use std::task::{Context, Poll};
use std::time::Duration;

use crossterm_winapi::{ConsoleMode, Handle};
use terminal_size::{Height, Width, terminal_size};
use tokio::fs::File;
use tokio::io::{AsyncWrite, Stdin};

use super::utf8_decoder::Utf8Decoder;
use crate::output::failure::Failure;

/// Time to wait for the runtime's threads before exiting. Wine can lose the exit code if a thread
/// ends during the exit.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(250);
/// Stack size of the program, as on Linux. The main thread gets as little as 1 MiB on Windows.
const STACK_BYTES: usize = 8 << 20;
/// Time between two checks of the console's size. Windows reports a change only to programs that
/// read key events instead of text.
const WINDOW_INTERVAL: Duration = Duration::from_millis(250);

// Flags of `SetConsoleMode`.
const ENABLE_PROCESSED_INPUT: u32 = 0x1;
const ENABLE_LINE_INPUT: u32 = 0x2;
const ENABLE_ECHO_INPUT: u32 = 0x4;
const ENABLE_VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const ENABLE_VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;

/// Standard output or standard error.
pub(crate) type Output = Box<dyn AsyncWrite + Send + Unpin>;

/// Runs the program.
pub(crate) fn start(program: fn() -> ExitCode) -> ExitCode {
    // This fails if the process has no console.
    let _ = enable_escape_sequences();
    match std::thread::Builder::new().stack_size(STACK_BYTES).spawn(program) {
        Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(error) => Failure::from_error("could not start a thread", &error).exit(),
    }
}

fn enable_escape_sequences() -> io::Result<()> {
    let console = ConsoleMode::from(Handle::current_out_handle()?);
    console.set_mode(console.mode()? | ENABLE_VIRTUAL_TERMINAL_PROCESSING)
}

/// Returns the default user of tasks. The Windows account does not exist on the agents.
pub(crate) fn default_user() -> Result<String, Failure> {
    Ok("nobody".to_owned())
}

pub(crate) fn hostname() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}

pub(crate) fn stdout() -> io::Result<Output> {
    output(io::stdout())
}

pub(crate) fn stderr() -> io::Result<Output> {
    output(io::stderr())
}

pub(crate) fn stdin() -> io::Result<Stdin> {
    Ok(tokio::io::stdin())
}

/// Writes a line of a task's output, which need not be UTF-8.
pub(crate) fn write_line(mut stream: impl Write + IsTerminal, line: &[u8]) -> io::Result<()> {
    if stream.is_terminal() {
        stream.write_all(String::from_utf8_lossy(line).as_bytes())
    } else {
        stream.write_all(line)
    }
}

fn output(stream: impl Write + AsHandle + Send + Unpin + 'static) -> io::Result<Output> {
    if stream.as_handle().is_terminal() {
        return Ok(Box::new(ConsoleWriter { stream, decoder: Utf8Decoder::default() }));
    }
    Ok(Box::new(File::from_std(stream.as_handle().try_clone_to_owned()?.into())))
}

/// Writes a task's output to the console. The console would read plain bytes in its legacy code
/// page. The standard streams convert to UTF-16 instead, but refuse invalid UTF-8.
struct ConsoleWriter<W> {
    stream: W,
    decoder: Utf8Decoder,
}

impl<W: Write + Unpin> AsyncWrite for ConsoleWriter<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let text = self.decoder.decode(data);
        Poll::Ready(tokio::task::block_in_place(|| {
            self.stream.write_all(text.as_bytes())?;
            self.stream.flush().map(|()| data.len())
        }))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Listens for changes of the console's size.
pub(crate) fn window_changes() -> io::Result<WindowChanges> {
    Ok(WindowChanges { size: terminal_size() })
}

pub(crate) struct WindowChanges {
    size: Option<(Width, Height)>,
}

impl WindowChanges {
    /// Waits for the next change.
    pub(crate) async fn recv(&mut self) {
        let previous = self.size;
        while self.size == previous {
            tokio::time::sleep(WINDOW_INTERVAL).await;
            self.size = terminal_size();
        }
    }
}

/// Makes the console pass on every key as a Unix terminal does, including Ctrl-C and the arrow
/// keys, until the value is dropped.
pub(crate) struct RawMode {
    console: ConsoleMode,
    previous: u32,
}

impl RawMode {
    pub(crate) fn enter() -> io::Result<RawMode> {
        let console = ConsoleMode::from(Handle::current_in_handle()?);
        let previous = console.mode()?;
        let cooked = ENABLE_PROCESSED_INPUT | ENABLE_LINE_INPUT | ENABLE_ECHO_INPUT;
        console.set_mode((previous & !cooked) | ENABLE_VIRTUAL_TERMINAL_INPUT)?;
        Ok(RawMode { console, previous })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the console is gone.
        let _ = self.console.set_mode(self.previous);
    }
}
