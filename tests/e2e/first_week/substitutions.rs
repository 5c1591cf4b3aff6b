//! Compares the output on a page with the real output, and carries values into later commands:
//! [`Substitutions`].

use std::collections::BTreeMap;

/// Alone, stands for the rest of a line. At the end of a word, stands for the rest of the word.
const ELLIPSIS: &str = "…";
/// A number with more digits is an id or a port, and not a count or an HTTP status.
const COUNT_DIGITS_MAX: usize = 3;

/// The real value of each word that varies between runs, such as a token, an id or an agent's name.
///
/// A reader who sees another word than the page shows types that word in later commands. The test
/// does the same, with the latest output that had the word.
#[derive(Default)]
pub(super) struct Substitutions(BTreeMap<String, String>);

impl Substitutions {
    pub(super) fn insert(&mut self, documented: &str, real: &str) {
        self.0.insert(documented.to_owned(), real.to_owned());
    }

    /// Returns `text` with the real words.
    pub(super) fn apply(&self, text: &str) -> String {
        const SEPARATORS: [char; 3] = [' ', '=', '@'];

        let mut result = String::new();
        for piece in text.split_inclusive(SEPARATORS) {
            let word = piece.trim_end_matches(SEPARATORS);
            result += self.0.get(word).map_or(word, String::as_str);
            result += &piece[word.len()..];
        }
        result
    }

    /// Looks for the `documented` lines in the `real` output, in order, and learns their words.
    /// Returns the lines that are missing.
    pub(super) fn compare(&mut self, documented: &[String], real: &str) -> Vec<String> {
        let mut missing = Vec::new();
        let mut remaining = real.lines();
        for line in documented.iter().filter(|line| !["", ELLIPSIS].contains(&line.trim())) {
            let mut candidates = remaining.clone();
            let Some(words) = candidates.find_map(|real| varying_words(line, real)) else {
                missing.push(line.clone());
                continue;
            };

            remaining = candidates;
            for (documented, real) in words {
                self.insert(documented, real);
            }
        }
        missing
    }
}

/// Returns the pairs of varying words, or `None` if the lines differ in another word.
fn varying_words<'a>(documented: &'a str, real: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let mut pairs = Vec::new();
    let mut real_words = real.split_whitespace();
    for word in documented.split_whitespace() {
        if word == ELLIPSIS {
            return Some(pairs);
        }

        let real = real_words.next()?;
        let may_vary = match word.strip_suffix(ELLIPSIS) {
            Some(beginning) => real.starts_with(beginning),
            None => varies(word),
        };
        if may_vary {
            pairs.push((word, real));
        } else if word != real {
            return None;
        }
    }
    real_words.next().is_none().then_some(pairs)
}

/// Returns whether `word` looks like a time, a size, an address or an id.
fn varies(word: &str) -> bool {
    let digits = word.chars().filter(char::is_ascii_digit).count();
    let is_count = digits == word.len() && digits <= COUNT_DIGITS_MAX;
    digits > 0 && !is_count
}

#[test]
fn learns_names_and_tokens_but_rejects_other_counts() {
    let documented = ["db on node1", "…", "join mezzo-agent-…", "2 of 2 ready"].map(String::from);
    let real = "db on node2\nwait\njoin mezzo-agent-xyz\n1 of 2 ready";

    let mut substitutions = Substitutions::default();
    assert_eq!(substitutions.compare(&documented, real), ["2 of 2 ready"]);
    assert_eq!(substitutions.apply("root@node1 A=mezzo-agent-…"), "root@node2 A=mezzo-agent-xyz");
}
