//! Regular expressions of constraints, with limits for their memory and for the work of compiling
//! them.

use std::error::Error;
use std::sync::Arc;

use regex_automata::dfa::{Automaton, StartKind, dense, sparse};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};

use super::ConstraintError;

/// Maximum memory of one compiled regular expression, in bytes. It is small, because every
/// expression is matched against every agent.
const EXPRESSION_BYTES: usize = 64 << 10;

/// Maximum length of an expression, in bytes. The parser has no memory limit of its own.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Limit on the work of parsing all Unicode regular expressions of one framework. One unit is the
/// work of expanding one character class, such as `\p{L}`.
///
/// An expression counts as Unicode if it contains a non-ASCII character or sets the flag `(?u)`.
const UNICODE_WORK_MAX: usize = 1024;

/// Units of parsing work (see `UNICODE_WORK_MAX`) for one case-insensitive Unicode character class.
/// Such a class is expensive, because the parser looks up the case variants of every character in
/// the class. A class can have a million characters.
const CASE_FOLDING_WORK: usize = 64;

/// Parsing this many bytes of a Unicode regular expression counts as one unit towards
/// `UNICODE_WORK_MAX`.
const BYTES_PER_WORK: usize = 64;

/// Limit on the steps of compiling all regular expressions of one framework (see
/// [`compile_steps`]). It is enough for thousands of host name patterns. The limits on memory do
/// not bound this work, because a small DFA can come from a large NFA.
const COMPILE_STEPS_MAX: usize = 64 << 20;

/// Remaining memory budget for a framework's regular expressions, in bytes. The compiled size
/// counts, because a short pattern can compile to a large automaton.
#[derive(Debug)]
pub struct ExpressionMemory {
    bytes: usize,
    /// Remaining budget for the work of parsing Unicode regular expressions. It starts at
    /// `UNICODE_WORK_MAX`.
    unicode_work: usize,
    /// Remaining budget for the work of compiling. It starts at `COMPILE_STEPS_MAX`.
    compile_steps: usize,
}

impl ExpressionMemory {
    /// Memory limit for all compiled regular expressions of one framework, in bytes. It is enough
    /// for 400 host name patterns.
    pub const MAX: usize = 512 << 10;

    pub(super) fn remaining_bytes(&self) -> usize {
        self.bytes
    }
}

impl Default for ExpressionMemory {
    fn default() -> Self {
        ExpressionMemory {
            bytes: Self::MAX,
            unicode_work: UNICODE_WORK_MAX,
            compile_steps: COMPILE_STEPS_MAX,
        }
    }
}

/// A regular expression that must match the whole text. It runs against every agent, so it is
/// compiled to a DFA, which takes one step per input byte.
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
        if text.len() > TEXT_BYTES_MAX {
            return Err(ConstraintError::TooLong { bytes: text.len(), max: TEXT_BYTES_MAX });
        }
        let remaining = memory.unicode_work.checked_sub(unicode_work(text));
        memory.unicode_work = remaining.ok_or(ConstraintError::UnicodeClasses)?;
        let (automaton, steps) = build(text)?;
        let bytes = size_of_val(&automaton) + automaton.memory_usage();
        memory.bytes = memory.bytes.checked_sub(bytes).ok_or(ConstraintError::Memory)?;
        let remaining = memory.compile_steps.checked_sub(steps);
        memory.compile_steps = remaining.ok_or(ConstraintError::CompileWork)?;
        Ok(Expression { text: text.to_owned(), automaton: Arc::new(automaton) })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let input = Input::new(text).anchored(Anchored::Yes);
        // A DFA search fails only at a "quit byte", a byte that the DFA is configured to give up
        // on. These DFAs have no such bytes.
        matches!(self.automaton.try_search_fwd(&input), Ok(Some(_)))
    }
}

/// Estimates, from its text alone, the work of parsing a regular expression with Unicode character
/// classes such as `\p{L}`. The estimate may be too high. This work needs its own limit, because
/// the limits on the compiled size apply only after parsing.
fn unicode_work(text: &str) -> usize {
    if text.is_ascii() && !may_set_flag(text, 'u') {
        return 0;
    }

    let is_class = |pair: &&[u8]| {
        matches!(pair, [b'[', _] | [b'\\', b'p' | b'P' | b'w' | b'W' | b'd' | b'D' | b's' | b'S'])
            // A set operator, as in `[a-z&&b-y]`, has character classes as operands, so count it as
            // a class too.
            || matches!(pair, [b'&', b'&'] | [b'-', b'-'] | [b'~', b'~'])
    };
    let classes = text.as_bytes().windows(2).filter(is_class).count();
    let work_per_class = if may_set_flag(text, 'i') { CASE_FOLDING_WORK } else { 1 };
    classes * work_per_class + text.len() / BYTES_PER_WORK
}

/// Returns whether the expression may contain `flag` in a group such as `(?i)` or `(?iu:a)`.
fn may_set_flag(text: &str, flag: char) -> bool {
    text.split('?').skip(1).any(|rest| {
        let end = rest.find(|c: char| !c.is_ascii_alphabetic() && c != '-').unwrap_or(rest.len());
        let (flags, after) = rest.split_at(end);
        flags.contains(flag) && after.starts_with([':', ')'])
    })
}

/// Estimates the work of building `dfa` from `nfa`. Computing one transition of the DFA can visit
/// every state of the NFA, so the estimate may be too high.
fn compile_steps(nfa: &thompson::NFA, dfa: &dense::DFA<Vec<u32>>) -> usize {
    let dfa_states = dfa.memory_usage() / (dfa.stride() * size_of::<u32>());
    dfa_states * dfa.alphabet_len() * nfa.states().len()
}

/// Compiles an expression. Returns its DFA and the [`compile_steps`].
fn build(text: &str) -> Result<(sparse::DFA<Vec<u8>>, usize), ConstraintError> {
    let too_large = || ConstraintError::TooLarge { text: text.to_owned() };
    // If the pattern is all ASCII, turn Unicode mode off, because Unicode classes produce large
    // DFAs. `\w` and `\d` then match only ASCII, as they do in RE2, the regex library of Mesos.
    let unicode = !text.is_ascii();
    let nfa = thompson::Compiler::new()
        .syntax(syntax::Config::new().unicode(unicode).utf8(unicode))
        .configure(thompson::Config::new().nfa_size_limit(Some(EXPRESSION_BYTES)))
        .build(&format!(r"\A(?:{text})\z"))
        .map_err(|error| match error.source() {
            // The parser's error has several lines. Keep only the last line, which states the
            // reason.
            Some(error) => ConstraintError::Syntax {
                text: text.to_owned(),
                reason: error.to_string().lines().last().unwrap_or_default().trim().to_owned(),
            },
            None => too_large(),
        })?;

    let config = dense::Config::new()
        .start_kind(StartKind::Anchored)
        .dfa_size_limit(Some(EXPRESSION_BYTES))
        .determinize_size_limit(Some(EXPRESSION_BYTES));
    let automaton = dense::Builder::new().configure(config).build_from_nfa(&nfa);
    let automaton = automaton.map_err(|_| too_large())?;
    Ok((automaton.to_sparse().map_err(|_| too_large())?, compile_steps(&nfa, &automaton)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_expression_uses_up_compile_budget() {
        // The DFA has about 25 states, and each stands for 800 states of the NFA.
        let regex = "(?s)(?:.*){400}.{20}[13579BDFHJLNPRTVXZbdfhjlnprtvxz]";
        let mut memory = ExpressionMemory::default();
        Expression::new(regex, &mut memory).expect("one expression should fit");
        let steps = COMPILE_STEPS_MAX - memory.compile_steps;
        assert!(100 * steps > COMPILE_STEPS_MAX, "the expression counts only {steps} steps");

        memory.compile_steps = steps - 1;
        assert_eq!(Expression::new(regex, &mut memory), Err(ConstraintError::CompileWork));
    }
}
