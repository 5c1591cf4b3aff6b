//! The costs of one run of an operation.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Result, ensure};

/// Size of the small cluster in tests of growth. It has more agents than a demand gets offers.
pub const AGENTS_FEW: usize = 100;
/// Size of the large cluster in tests of growth.
pub const AGENTS_MANY: usize = 5_000;
/// Leaves room for longer ids and deeper trees.
const GROWTH_PERCENT_MAX: u64 = 10;

/// Numbers of events, by name. A missing name counts as 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<String, u64>);

impl Counts {
    pub fn add(&mut self, name: &str, amount: u64) {
        if amount > 0 {
            *self.0.entry(name.to_owned()).or_default() += amount;
        }
    }

    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns the counts above 0, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }

    /// Returns the amounts by which these counts exceed those of `base`.
    pub fn above(&self, base: &Counts) -> Counts {
        self.iter().map(|(name, count)| (name, count.saturating_sub(base.get(name)))).collect()
    }

    /// Compares the counts of an operation among [`AGENTS_FEW`] and [`AGENTS_MANY`] agents.
    ///
    /// # Errors
    /// A count grows by more than 10 %.
    pub fn check_growth(few: &Counts, many: &Counts) -> Result<()> {
        let mut grown = Vec::new();
        for (name, count) in many.iter() {
            let base = few.get(name);
            if count * 100 > base * (100 + GROWTH_PERCENT_MAX) {
                grown.push(format!("  {name}: from {base} to {count}"));
            }
        }

        ensure!(
            grown.is_empty(),
            "these costs grow by more than {GROWTH_PERCENT_MAX} % from {AGENTS_FEW} to \
             {AGENTS_MANY} agents:\n{}\nLook for code that visits all agents or tasks.",
            grown.join("\n")
        );
        Ok(())
    }
}

/// Adds up the amounts of each name.
impl<'a> FromIterator<(&'a str, u64)> for Counts {
    fn from_iter<I: IntoIterator<Item = (&'a str, u64)>>(amounts: I) -> Self {
        let mut counts = Self::default();
        for (name, amount) in amounts {
            counts.add(name, amount);
        }
        counts
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = Vec::from_iter(self.iter().map(|(name, count)| format!("{name}={count}")));
        f.write_str(&pairs.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_growth_of_a_tenth() {
        let few = Counts::from_iter([("offers", 100)]);
        let check = |name, count| Counts::check_growth(&few, &Counts::from_iter([(name, count)]));

        assert!(check("offers", 110).is_ok());
        assert!(check("offers", 111).is_err());
        assert!(check("syncs", 1).is_err());
    }
}
