//! Escapes untrusted text for terminals. Names of frameworks, tasks and files, and task messages,
//! may contain escape sequences that forge rows, change the title or hide output.

use std::borrow::Cow;

use mezzo_telemetry::needs_escaping;

/// Escapes all control characters, including newlines. Use it for names and table cells.
pub(crate) fn escape_name(text: &str) -> Cow<'_, str> {
    escaped(text, |_| false, rust_escape)
}

/// Like [`escape_name`], but keeps newlines and tabs. Use it for messages and reports.
pub(crate) fn escape_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |c| matches!(c, '\n' | '\t'), rust_escape)
}

/// Like [`escape_lines`], but for JSON text. JSON encoding alone leaves some control characters
/// unescaped.
pub(crate) fn escape_json(text: &str) -> Cow<'_, str> {
    // One `\uXXXX` escape is enough: all characters that get escaped are below U+10000, so none
    // needs a surrogate pair.
    escaped(text, |c| c == '\n', |c| format!("\\u{:04x}", u32::from(c)))
}

fn rust_escape(c: char) -> String {
    c.escape_default().collect()
}

/// Replaces characters that a terminal would act upon, except for those that `keeps` accepts.
fn escaped(
    text: &str,
    keeps: impl Fn(char) -> bool,
    escape: impl Fn(char) -> String,
) -> Cow<'_, str> {
    let must_escape = |c: char| needs_escaping(c) && !keeps(c);
    if !text.contains(must_escape) {
        return text.into();
    }
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if must_escape(c) {
            safe.push_str(&escape(c));
        } else {
            safe.push(c);
        }
    }
    safe.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_shown() {
        assert_eq!(escape_name("web-1 é 中"), "web-1 é 中");
        assert_eq!(escape_name("a\u{1b}]0;title\u{7}\nb"), "a\\u{1b}]0;title\\u{7}\\nb");
        assert_eq!(escape_name("\u{9b}2J\u{202e}x"), "\\u{9b}2J\\u{202e}x");
        assert_eq!(escape_lines("a\n\tb\r\u{1b}[1A"), "a\n\tb\\r\\u{1b}[1A");
        assert_eq!(escape_json("[\n\"\u{9b}\u{7f}\"\n]"), "[\n\"\\u009b\\u007f\"\n]");
    }
}
