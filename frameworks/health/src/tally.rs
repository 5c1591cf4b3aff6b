//! Counts items by state: `12 active, 2 disconnected (a3, a7)`.

use std::collections::BTreeMap;
use std::fmt;

use mezzo_text::truncated;

use crate::{Check, Finding};

/// Maximum number and length of the names per state, which keep the report on one screen.
const NAMES_MAX: usize = 3;
const NAME_CHARS_MAX: usize = 40;

pub struct Tally {
    /// The states that need attention. Only their items are named.
    faults: &'static [&'static str],
    /// The state that is printed first. The other states follow in alphabetical order.
    first: Option<&'static str>,
    /// The number of items in each state, and the first names.
    states: BTreeMap<String, (usize, Vec<String>)>,
}

impl Tally {
    pub fn new(faults: &'static [&'static str]) -> Self {
        Tally { faults, first: None, states: BTreeMap::new() }
    }

    pub fn starting_with(self, state: &'static str) -> Self {
        Tally { first: Some(state), ..self }
    }

    pub fn add(&mut self, state: &str, name: &str) {
        self.add_many(state, name, 1);
    }

    pub fn add_many(&mut self, state: &str, name: &str, count: usize) {
        self.insert(state, count, || truncated(name, NAME_CHARS_MAX));
    }

    /// Adds an item with a clause instead of its name. The clause is not truncated.
    pub fn add_described(&mut self, state: &str, clause: String) {
        self.insert(state, 1, || clause);
    }

    fn insert(&mut self, state: &str, count: usize, name: impl FnOnce() -> String) {
        let (total, names) = self.states.entry(state.to_owned()).or_default();
        *total = total.saturating_add(count);
        if self.faults.contains(&state) && names.len() < NAMES_MAX {
            names.push(name());
        }
    }

    pub fn has(&self, state: &str) -> bool {
        self.states.contains_key(state)
    }

    /// Returns the counts, as a warning if an item needs attention.
    pub fn finding(&self, check: Check, remedy: &str) -> Finding {
        if self.faults.iter().any(|state| self.has(state)) {
            check.warning(self.to_string(), remedy)
        } else {
            check.ok(self.to_string())
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.states.is_empty() {
            return f.write_str("none");
        }

        let mut states = Vec::from_iter(&self.states);
        states.sort_by_key(|(state, _)| Some(state.as_str()) != self.first);
        let parts = states.into_iter().map(|(state, (count, names))| match names.len() {
            0 => format!("{count} {state}"),
            NAMES_MAX if *count > NAMES_MAX => format!("{count} {state} ({}, …)", names.join(", ")),
            _ => format!("{count} {state} ({})", names.join(", ")),
        });
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_only_the_first_faulty_items() {
        let mut tally = Tally::new(&["lost"]);
        assert_eq!(tally.to_string(), "none");
        for number in 0..1000 {
            tally.add(["active", "lost"][number % 2], &format!("a{number}"));
        }
        assert_eq!(tally.to_string(), "500 active, 500 lost (a1, a3, a5, …)");
    }
}
