//! Connects a session to this process's standard input and terminal.

use std::future::pending;
use std::io::{self, IsTerminal};

use mezzo_sdk::v1::agent::session_response::{Exited, Message};
use mezzo_sdk::v1::tty_info::WindowSize;
use mezzo_sdk::{SessionInput, SessionOutput};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::streams::{self, CHUNK_BYTES};
use crate::output::failure::Failure;
use crate::platform::{self, RawMode};

/// The terminal type of remote commands, as in Docker. Images rarely describe the user's own type.
pub(crate) const TERM: &str = "xterm";
/// Ctrl-P and Ctrl-Q, as in Docker.
const DETACH_KEYS: [u8; 2] = [0x10, 0x11];

/// The use of standard input in a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Console {
    /// Nothing is sent.
    ReadOnly,
    /// Everything is sent.
    Interactive,
    /// Like `Interactive`, but typing [`DETACH_KEYS`] ends the session.
    Detachable,
}

impl Console {
    /// Runs a session until its command exits. Detaching counts as success. Also returns the
    /// terminal's raw mode, for a caller that has more output to print.
    pub(crate) async fn run(
        self,
        (input, mut output): (SessionInput, SessionOutput),
        stdout: impl AsyncWrite + Unpin,
        stderr: impl AsyncWrite + Unpin,
    ) -> Result<(Exited, Option<RawMode>), Failure> {
        let has_terminal = loop {
            match output.next().await? {
                Message::Started(started) => break started.tty,
                Message::Exited(exited) => return Ok((exited, None)),
                Message::Stdout(_) | Message::Stderr(_) => {}
            }
        };

        let unusable =
            |error: io::Error| Failure::from_error("could not read standard input", &error);
        let controls_terminal = has_terminal && self != Console::ReadOnly;
        let is_raw = controls_terminal && io::stdin().is_terminal();
        let raw_mode = if is_raw { Some(RawMode::enter().map_err(unusable)?) } else { None };

        // Each arm ends the session, so cancelling the other arms loses nothing. The order makes
        // the window's size arrive before the first input.
        let exited = tokio::select! {
            biased;
            Err(error) = follow_window(&input), if controls_terminal => Err(unusable(error)),
            sent = self.send(&input, is_raw) => sent.map(|()| Exited::default()).map_err(unusable),
            exited = print(output, stdout, stderr) => exited,
        };
        Ok((exited?, raw_mode))
    }

    /// Returns only if the user detaches, or reading fails.
    async fn send(self, input: &SessionInput, is_raw: bool) -> io::Result<()> {
        match self {
            Console::ReadOnly => {}
            Console::Detachable if is_raw => return send_until_detached(input).await,
            _ => streams::send(platform::stdin()?, input).await?,
        }
        pending().await
    }
}

async fn print(
    mut output: SessionOutput,
    mut stdout: impl AsyncWrite + Unpin,
    mut stderr: impl AsyncWrite + Unpin,
) -> Result<Exited, Failure> {
    loop {
        match output.next().await? {
            Message::Stdout(data) => streams::write(&mut stdout, &data).await?,
            Message::Stderr(data) => streams::write(&mut stderr, &data).await?,
            Message::Exited(exited) => return Ok(exited),
            Message::Started(_) => {}
        }
    }
}

async fn send_until_detached(input: &SessionInput) -> io::Result<()> {
    let mut stdin = platform::stdin()?;
    let mut keys = Vec::with_capacity(CHUNK_BYTES);
    while stdin.read_buf(&mut keys).await? > 0 {
        if let Some(end) = keys.windows(DETACH_KEYS.len()).position(|pair| pair == DETACH_KEYS) {
            input.write(&keys[..end]).await;
            break;
        }

        // The next key decides what a final Ctrl-P means.
        let decided = keys.len() - usize::from(keys.ends_with(&DETACH_KEYS[..1]));
        input.write(keys.drain(..decided).as_slice()).await;
    }
    Ok(())
}

/// Returns the size of the user's terminal, or the traditional size if there is no terminal.
pub(crate) fn window_size() -> WindowSize {
    let size = terminal_size::terminal_size().map(|(width, height)| (width.0, height.0));
    let (columns, rows) = size.unwrap_or((80, 24));
    WindowSize { rows: rows.into(), columns: columns.into() }
}

async fn follow_window(input: &SessionInput) -> io::Result<()> {
    let mut changes = platform::window_changes()?;
    loop {
        input.resize(window_size()).await;
        changes.recv().await;
    }
}
