//! Copies data between a session and local streams. Each direction holds one chunk at a time.

use std::io;

use mezzo_sdk::v1::agent::session_response::Message;
use mezzo_sdk::{SessionInput, SessionOutput};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::output::failure::{Failure, warn};

pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Size from which further parts of an error message are ignored. A task can make the message
/// endless.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Runs a session that transfers data, such as an archive, until its end. Its stderr is the reason
/// of a failure, or else warnings. A local stream that fails ends the session without an error; the
/// stream's other end knows the reason.
pub(super) async fn transfer(
    (input, output): (SessionInput, SessionOutput),
    from: impl AsyncRead + Unpin,
    to: impl AsyncWrite + Unpin,
) -> Result<(), Failure> {
    // Either arm ends the session, so cancelling the other arm loses nothing.
    tokio::select! {
        Err(_) = send(from, &input) => Ok(()),
        result = receive(output, to) => result,
    }
}

pub(super) async fn send(mut from: impl AsyncRead + Unpin, input: &SessionInput) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let length @ 1.. = from.read(&mut buffer).await? {
        input.write(&buffer[..length]).await;
    }
    input.close().await;
    Ok(())
}

async fn receive(
    mut output: SessionOutput,
    mut to: impl AsyncWrite + Unpin,
) -> Result<(), Failure> {
    let mut stderr = Vec::new();
    let exited = loop {
        match output.next().await? {
            Message::Stdout(data) if write(&mut to, &data).await.is_err() => return Ok(()),
            Message::Stderr(data) if stderr.len() < MESSAGE_BYTES_MAX => stderr.extend(data),
            Message::Exited(exited) => break exited,
            _ => {}
        }
    };

    let reason = format!("{}{}", String::from_utf8_lossy(&stderr), exited.message);
    match (exited.code, reason.trim()) {
        (0, warnings) => {
            for line in warnings.lines() {
                warn(line);
            }
            Ok(())
        }
        (code, "") => Err(Failure::new(format!("the transfer ended with the exit code {code}"))),
        (_, reason) => Err(Failure::new(reason)),
    }
}

pub(super) async fn write(to: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> io::Result<()> {
    to.write_all(data).await?;
    to.flush().await
}
