//! Truncation of formatted text.

use std::fmt::{self, Write};

/// Maximum length of formatted resources, in bytes. Error messages quote resources, and reservation
/// labels can be megabytes long.
const BYTES_MAX: usize = 1000;

/// Formats a value, and replaces the end of long text by an ellipsis.
pub(crate) fn shortened(f: &mut fmt::Formatter<'_>, value: fmt::Arguments<'_>) -> fmt::Result {
    let mut writer = TruncatingWriter { f, remaining_bytes: BYTES_MAX, is_cut: false };
    match writer.write_fmt(value) {
        // The writer returns an error to stop the formatting at the limit; that is not a failure.
        Err(fmt::Error) if writer.is_cut => Ok(()),
        result => result,
    }
}

struct TruncatingWriter<'a, 'b> {
    f: &'a mut fmt::Formatter<'b>,
    remaining_bytes: usize,
    is_cut: bool,
}

impl Write for TruncatingWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if text.len() <= self.remaining_bytes {
            self.remaining_bytes -= text.len();
            return self.f.write_str(text);
        }
        self.f.write_str(&text[..text.floor_char_boundary(self.remaining_bytes)])?;
        self.f.write_char('…')?;
        self.is_cut = true;
        Err(fmt::Error)
    }
}
