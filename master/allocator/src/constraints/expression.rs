//! Regular expressions of constraints, with a limit for their memory.

use std::error::Error;
use std::sync::Arc;

use regex_automata::dfa::{Automaton, StartKind, dense, sparse};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};

use super::ConstraintError;

/// Maximum memory of one expression, in bytes. Every expression is matched against every agent.
const EXPRESSION_BYTES: usize = 64 << 10;

/// Remaining memory budget for a framework's regular expressions, in bytes. The compiled size counts, because a short
/// pattern can compile to a large automaton.
#[derive(Debug)]
pub struct ExpressionMemory(usize);

impl ExpressionMemory {
    /// Limit for all expressions of one framework together, in bytes: enough for 400 patterns of host names.
    pub const MAX: usize = 512 << 10;

    pub(super) fn left(&self) -> usize {
        self.0
    }
}

impl Default for ExpressionMemory {
    fn default() -> Self {
        ExpressionMemory(Self::MAX)
    }
}

/// A regular expression that must match the whole text. It runs against every agent, so it is compiled to a DFA, which
/// takes one step per input byte.
#[derive(Clone, Debug)]
pub(super) struct Expression {
    text: String,
    automaton: Arc<sparse::DFA<Vec<u8>>>,
}

/// Two expressions are equal if their source text is equal.
impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Expression {
    pub(super) fn new(text: &str, memory: &mut ExpressionMemory) -> Result<Self, ConstraintError> {
        let automaton = build(text)
            .map_err(|reason| ConstraintError::Expression { text: text.to_owned(), reason })?;
        let bytes = size_of_val(&automaton) + automaton.memory_usage();
        memory.0 = memory.0.checked_sub(bytes).ok_or(ConstraintError::Memory)?;
        Ok(Expression { text: text.to_owned(), automaton: Arc::new(automaton) })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let input = Input::new(text).anchored(Anchored::Yes);
        // A DFA search fails only at a "quit byte", a byte that the DFA is configured to give up on. These DFAs have no
        // such bytes.
        matches!(self.automaton.try_search_fwd(&input), Ok(Some(_)))
    }
}

fn build(text: &str) -> Result<sparse::DFA<Vec<u8>>, String> {
    const TOO_LARGE: &str = "the compiled expression takes too much memory";
    // As in RE2, which Mesos uses, \w and \d match ASCII only. Unicode classes produce large DFAs.
    let unicode = !text.is_ascii();
    let nfa = thompson::Compiler::new()
        .syntax(syntax::Config::new().unicode(unicode).utf8(unicode))
        .configure(thompson::Config::new().nfa_size_limit(Some(EXPRESSION_BYTES)))
        .build(&format!(r"\A(?:{text})\z"))
        .map_err(|error| match error.source() {
            // The parser's error has several lines. Keep only the last line, which states the reason.
            Some(error) => error.to_string().lines().last().unwrap_or_default().trim().to_owned(),
            None => TOO_LARGE.to_owned(),
        })?;
    let config = dense::Config::new()
        .start_kind(StartKind::Anchored)
        .dfa_size_limit(Some(EXPRESSION_BYTES))
        .determinize_size_limit(Some(EXPRESSION_BYTES));
    let automaton = dense::Builder::new().configure(config).build_from_nfa(&nfa);
    let automaton = automaton.map_err(|_| TOO_LARGE)?;
    Ok(automaton.to_sparse().map_err(|_| TOO_LARGE)?)
}
