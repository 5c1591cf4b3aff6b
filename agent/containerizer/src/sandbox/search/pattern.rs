//! The regular expression of a search.

use bytes::Bytes;
use mezzo_telemetry::chain;
use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

/// Maximum length of an expression. The parser has no memory limit of its own.
const TEXT_BYTES_MAX: usize = 512;
/// Maximum memory of each step of the compilation, and of its result.
const AUTOMATON_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("the pattern has {0} bytes, but the limit is {TEXT_BYTES_MAX}")]
    TooLong(usize),
    #[error("the pattern '{0}' is too complex: use smaller counts of repetitions")]
    TooComplex(String),
    #[error("the pattern is not a valid regular expression: {0}")]
    Invalid(String),
}

/// Selects lines. It is a DFA, so no pattern and no output can make a search slow.
#[derive(Debug)]
pub struct LinePattern(Option<dense::DFA<Vec<u32>>>);

impl LinePattern {
    /// Compiles an expression, which can take milliseconds. An empty text selects all lines.
    pub fn new(text: &str) -> Result<LinePattern, PatternError> {
        if text.is_empty() {
            return Ok(LinePattern(None));
        }
        if text.len() > TEXT_BYTES_MAX {
            return Err(PatternError::TooLong(text.len()));
        }

        // Output need not be UTF-8, and Unicode classes would exceed the limit.
        let expression =
            syntax::parse_with(text, &syntax::Config::new().unicode(false).utf8(false))
                .map_err(|error| PatternError::Invalid(chain(&error).to_string()))?;

        let limit = Some(AUTOMATON_BYTES_MAX);
        let too_complex = || PatternError::TooComplex(text.to_owned());
        let nfa = thompson::Compiler::new()
            .configure(thompson::Config::new().utf8(false).nfa_size_limit(limit))
            .build_from_hir(&expression)
            .map_err(|_| too_complex())?;
        let config = dense::Config::new()
            .start_kind(StartKind::Unanchored)
            .dfa_size_limit(limit)
            .determinize_size_limit(limit);
        let dfa = dense::Builder::new().configure(config).build_from_nfa(&nfa);
        Ok(LinePattern(Some(dfa.map_err(|_| too_complex())?)))
    }

    pub(super) fn matching_lines(&self, text: Bytes) -> Bytes {
        let Some(dfa) = &self.0 else { return text };

        let mut matching = Vec::new();
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let content = line.strip_suffix(b"\n").unwrap_or(line);
            let content = content.strip_suffix(b"\r").unwrap_or(content);
            if let Ok(Some(_)) = dfa.try_search_fwd(&Input::new(content).earliest(true)) {
                matching.extend_from_slice(line);
            }
        }
        matching.into()
    }
}
