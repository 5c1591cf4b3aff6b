//! The regular expressions of `LIKE` and `UNLIKE`.

use std::sync::Arc;

use regex_automata::nfa::thompson::{self, pikevm::PikeVM};
use regex_automata::util::syntax;

/// Maximum length of an expression; enough for a list of 100 host names. The parser has no memory
/// limit of its own.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Maximum size of a compiled expression. The time of a match is proportional to this size.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// A regular expression that must match the whole text. Classes such as `\w` contain only ASCII
/// characters, as in Java. Look-around and backreferences are rejected, so a match takes linear
/// time.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    matcher: Arc<PikeVM>,
}

/// The reason why a text is not a valid [`Pattern`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("invalid regular expression '{text}': {reason}")]
    Syntax { text: String, reason: String },
    #[error(
        "the regular expression is too large: use at most {TEXT_BYTES_MAX} bytes, and small repetition counts"
    )]
    TooLarge,
    #[error("the flag 'u' is not supported in regular expressions: remove the flag")]
    Unicode,
}

impl Pattern {
    /// Compiles an expression.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        // Parsing a single case-insensitive Unicode class can take milliseconds.
        if may_enable_unicode(text) {
            return Err(PatternError::Unicode);
        }

        let config = syntax::Config::new().unicode(false).utf8(false);
        // Parse the text alone first, because `a)|(b` would be valid between the anchors.
        syntax::parse_with(text, &config).map_err(|error| {
            let message = error.to_string();
            let reason = message.rsplit("error: ").next().unwrap_or_default().to_owned();
            PatternError::Syntax { text: text.to_owned(), reason }
        })?;

        let limits = thompson::Config::new()
            .which_captures(thompson::WhichCaptures::Implicit)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let matcher =
            PikeVM::builder().syntax(config).thompson(limits).build(&format!(r"\A(?:{text})\z"));
        let matcher = Arc::new(matcher.map_err(|_| PatternError::TooLarge)?);
        Ok(Pattern { text: text.to_owned(), matcher })
    }

    /// Returns the source text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        self.matcher.is_match(&mut self.matcher.create_cache(), text)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

/// Looks for flags such as `?iu)`. The opening parenthesis is not required: with the flag `x`, a
/// comment may follow it.
fn may_enable_unicode(text: &str) -> bool {
    text.split('?').skip(1).any(|rest| {
        let flags = rest.split_once([':', ')']).map_or("", |(flags, _)| flags);
        flags.contains('u') && flags.chars().all(|flag| "imsRUux-".contains(flag))
    })
}
