//! The user's answer, and the refusal of a request without that answer.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use crate::{Harm, HarmKind, ImpliedBy};

/// The harms that a request accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmation {
    /// The ids of single harms, and the names of whole kinds.
    words: BTreeSet<String>,
    is_forced: bool,
}

impl Confirmation {
    /// Reads the parameter `confirm`: ids and kinds, separated by commas.
    pub fn parse(list: &str) -> Confirmation {
        let words = list.split(',').filter(|word| !word.is_empty()).map(str::to_owned);
        Confirmation { words: words.collect(), is_forced: false }
    }

    /// Accepts all harms of these kinds, including those that appear later.
    pub fn of_kinds(kinds: impl IntoIterator<Item = HarmKind>) -> Confirmation {
        let words = kinds.into_iter().map(|kind| kind.to_string());
        Confirmation { words: words.collect(), is_forced: false }
    }

    /// With `force`, also accepts the harms that `--force` implies.
    #[must_use]
    pub fn forced(self, force: bool) -> Confirmation {
        Confirmation { is_forced: self.is_forced || force, ..self }
    }

    /// Accepts exactly this harm.
    pub fn add(&mut self, harm: &Harm) {
        self.words.insert(harm.id.clone());
    }

    /// Accepts all harms of a kind.
    pub fn add_kind(&mut self, kind: HarmKind) {
        self.words.insert(kind.to_string());
    }

    pub fn covers(&self, harm: &Harm) -> bool {
        self.words.contains(&harm.id)
            || self.words.contains(&harm.kind.to_string())
            || (self.is_forced && harm.implied_by == Some(ImpliedBy::Force))
    }

    /// Checks that each harm is confirmed.
    ///
    /// # Errors
    /// The error lists the other harms.
    pub fn check(&self, harms: &[Harm]) -> Result<(), Unconfirmed> {
        let open = Vec::from_iter(harms.iter().filter(|harm| !self.covers(harm)).cloned());
        if open.is_empty() { Ok(()) } else { Err(Unconfirmed(open)) }
    }
}

/// Writes the value of the parameter `confirm`.
impl Display for Confirmation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&Vec::from_iter(self.words.iter().map(String::as_str)).join(","))
    }
}

/// The harms for which a request is refused.
#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was changed, because {}; to go ahead, add the parameter confirm={}",
    Vec::from_iter(.0.iter().map(|harm| harm.message.as_str())).join(", and "),
    Confirmation::of_kinds(.0.iter().map(|harm| harm.kind))
)]
pub struct Unconfirmed(pub Vec<Harm>);

#[cfg(test)]
mod tests {
    use super::*;

    fn deletion(volume: &str) -> Harm {
        Harm::new(HarmKind::DataLoss, "/shop", format!("{volume} is deleted"))
    }

    #[test]
    fn answer_does_not_cover_a_harm_that_appears_later() {
        let mut answer = Confirmation::default();
        answer.add(&deletion("db"));
        let sent = Confirmation::parse(&answer.to_string());

        sent.check(&[deletion("db").remedy("another remedy")]).unwrap();
        let refusal = sent.check(&[deletion("db"), deletion("uploads")]).unwrap_err();
        assert_eq!(refusal.0, [deletion("uploads")]);
    }

    #[test]
    fn kind_covers_only_its_own_harms() {
        let outage = Harm::new(HarmKind::Downtime, "/shop", "db stops");
        let answer = Confirmation::parse("dataLoss");

        assert!(answer.covers(&deletion("db")) && !answer.covers(&outage));
    }

    #[test]
    fn force_covers_only_the_harms_that_it_implies() {
        let answer = Confirmation::default().forced(true);

        assert!(answer.covers(&deletion("db").implied_by_force()));
        assert!(!answer.covers(&deletion("db")));
        assert!(!answer.covers(&deletion("db").requested_if(true)));
    }
}
