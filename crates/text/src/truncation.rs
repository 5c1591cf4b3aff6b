//! Shortens long names.

/// Replaces everything after the first `chars_max` characters of a text with an ellipsis.
pub fn truncated(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}…", &text[..end]),
    }
}
