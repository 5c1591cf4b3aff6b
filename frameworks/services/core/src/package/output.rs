//! Limits the size of rendered texts while they are written.

use std::io;

use minijinja::{Error, ErrorKind, Template};

use super::Scope;

/// Maximum size of the texts of one section, such as `files` or `env`. Agents accept no more as the
/// secrets of a task.
const BYTES_MAX: usize = 512 << 10;

/// The texts of one section.
#[derive(Default)]
pub(super) struct Output {
    /// The text that is being rendered.
    text: Vec<u8>,
    /// Size of all texts, including a piece that did not fit.
    bytes: usize,
}

impl Output {
    pub fn copy(&mut self, text: &str) -> Result<String, Error> {
        self.bytes += text.len();
        self.check()?;
        Ok(text.to_owned())
    }

    pub fn render(&mut self, template: &Template<'_, '_>, scope: &Scope) -> Result<String, Error> {
        let outcome = template.render_captured_to(scope.clone(), &mut *self);
        self.check()?;
        outcome?;
        Ok(String::from_utf8_lossy(&std::mem::take(&mut self.text)).into_owned())
    }

    fn check(&self) -> Result<(), Error> {
        if self.bytes <= BYTES_MAX {
            return Ok(());
        }
        let message = format!(
            "the rendered files or variables may have at most {BYTES_MAX} bytes; shorten the templates or the parameters"
        );
        Err(Error::new(ErrorKind::InvalidOperation, message))
    }
}

impl io::Write for Output {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.bytes += piece.len();
        self.check().map_err(io::Error::other)?;
        self.text.extend_from_slice(piece);
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
