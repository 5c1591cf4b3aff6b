//! Reads the value of a secret. An argument would stay in the shell's history, and appear in the
//! list of processes.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use mezzo_types::SECRET_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::time::timeout;

use crate::output::failure::{Failure, note};
use crate::platform::{self, RawMode};

/// Leaves room for a line break, and for one byte that shows that the value is too large.
const INPUT_BYTES_MAX: u64 = SECRET_BYTES_MAX as u64 + 3;
/// Input that follows Enter within this time is part of a paste.
const PASTE_GAP: Duration = Duration::from_millis(100);

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const CTRL_U: u8 = 0x15;
const DELETE: u8 = 0x7f;

#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error("could not read the value from stdin")]
    Read(#[from] io::Error),
    #[error("the value is empty, so nothing was stored; pass the value on stdin, as in `< FILE`")]
    Empty,
    #[error("the value has more than {SECRET_BYTES_MAX} bytes, so nothing was stored")]
    TooLarge,
    #[error("the prompt accepts one line without control keys; pass other values with `< FILE`")]
    NotOneLine,
    #[error("cancelled; nothing was stored")]
    Cancelled,
}

/// Reads all of stdin, or one hidden line after `prompt` if stdin is a terminal.
pub(crate) async fn read(prompt: &str, keeps_line_break: bool) -> Result<Vec<u8>, Failure> {
    read_value(prompt, keeps_line_break).await.map_err(|error| Failure::of(&error))
}

async fn read_value(prompt: &str, keeps_line_break: bool) -> Result<Vec<u8>, InputError> {
    let mut stdin = BufReader::new(platform::stdin()?).take(INPUT_BYTES_MAX);
    let mut value = Vec::new();

    if io::stdin().is_terminal() {
        let hidden = RawMode::enter()?;
        write!(io::stderr(), "{prompt}: ")?;
        let line = read_typed_line(&mut stdin).await;
        drop(hidden);
        note("");
        value = line?;
    } else {
        stdin.read_to_end(&mut value).await?;
        if !keeps_line_break && let Some(line) = single_line(&value) {
            value = line.into();
        }
    }

    match value.len() {
        0 => Err(InputError::Empty),
        1..=SECRET_BYTES_MAX => Ok(value),
        _ => Err(InputError::TooLarge),
    }
}

/// Returns the input without its line break, if the input is one line of text. `echo` and editors
/// append that line break to a password, but OpenSSH refuses a key without it, and a binary key may
/// end with the same byte.
fn single_line(input: &[u8]) -> Option<&str> {
    let text = str::from_utf8(input).ok()?;
    let line = text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(text);
    (!line.contains(|c: char| c.is_control() && c != '\t')).then_some(line)
}

/// Reads keys from a terminal in raw mode.
async fn read_typed_line(mut keys: impl AsyncRead + Unpin) -> Result<Vec<u8>, InputError> {
    let is_continuation = |byte: u8| byte & 0xc0 == 0x80;
    let mut line = Vec::new();
    loop {
        match keys.read_u8().await? {
            b'\r' | b'\n' | CTRL_D => break,
            CTRL_C => return Err(InputError::Cancelled),
            CTRL_U => line.clear(),
            BACKSPACE | DELETE => while line.pop().is_some_and(is_continuation) {},
            byte => line.push(byte),
        }
    }

    // Consume the other lines of a pasted key, which the shell would otherwise run and store in its
    // history.
    let mut has_more = false;
    while let Ok(Ok(byte)) = timeout(PASTE_GAP, keys.read_u8()).await {
        has_more |= byte.is_ascii_graphic();
    }
    if has_more || single_line(&line).is_none() {
        return Err(InputError::NotOneLine);
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_of_text_loses_its_line_break() {
        for input in [" pä ss ", " pä ss \n", " pä ss \r\n"] {
            assert_eq!(single_line(input.as_bytes()), Some(" pä ss "));
        }
        for input in [&b"-----BEGIN\nkey\n-----END\n"[..], b"a\n\n", b"\xff\xfe\n", b"a\0b\n"] {
            assert_eq!(single_line(input), None);
        }
    }

    #[tokio::test]
    async fn prompt_edits_one_line_and_refuses_pasted_lines() {
        let typed = |keys: &'static str| read_typed_line(keys.as_bytes());
        assert_eq!(typed("wrong\x15pä\x7fass\r\n").await.unwrap(), b"pass");
        assert!(matches!(typed("pass\x03").await, Err(InputError::Cancelled)));
        for keys in ["-----BEGIN\rkey\r", "pas\x1b[Ds\r"] {
            assert!(matches!(typed(keys).await, Err(InputError::NotOneLine)));
        }
    }
}
