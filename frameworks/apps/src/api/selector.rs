//! The parameter `label` of `GET /v2/apps`.

use std::collections::BTreeSet;
use std::str::FromStr;

use mezzo_apps_model::Labels;

/// Maximum number of conditions. Each is checked against each app.
const CONDITIONS_MAX: usize = 64;

/// Conditions that must all hold, such as `public, tier==web, zone notin (a, b)`. As in Marathon,
/// every condition requires its label to exist. A backslash escapes characters other than letters,
/// digits, `.`, `-` and `_`.
#[derive(Debug)]
pub struct LabelSelector(Vec<LabelCondition>);

#[derive(Debug)]
struct LabelCondition {
    key: String,
    values: BTreeSet<String>,
    is_negated: bool,
}

/// A text that is not a [`LabelSelector`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid label selector at byte {offset}: separate up to {CONDITIONS_MAX} conditions with \
     commas, each as KEY, KEY==VALUE, KEY!=VALUE, KEY in (A, B) or KEY notin (A, B)"
)]
pub struct SelectorError {
    offset: usize,
}

impl LabelSelector {
    /// Returns whether `labels` meet all conditions.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|LabelCondition { key, values, is_negated }| {
            labels.get(key).is_some_and(|value| values.contains(value) != *is_negated)
        })
    }
}

impl FromStr for LabelSelector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let mut rest = Cursor(text.trim_start());
        let mut conditions = Vec::new();
        while !rest.0.is_empty() {
            let may_follow =
                conditions.is_empty() || conditions.len() < CONDITIONS_MAX && rest.skip(",");
            let condition = if may_follow { rest.condition() } else { None };
            conditions.push(condition.ok_or(SelectorError { offset: text.len() - rest.0.len() })?);
        }
        Ok(Self(conditions))
    }
}

/// The unread text, without leading spaces.
struct Cursor<'a>(&'a str);

impl Cursor<'_> {
    fn skip(&mut self, token: &str) -> bool {
        self.0.strip_prefix(token).map(|rest| self.0 = rest.trim_start()).is_some()
    }

    fn condition(&mut self) -> Option<LabelCondition> {
        let key = self.word()?;
        let operator = ["==", "!=", "in", "notin"].into_iter().find(|operator| self.skip(operator));
        let values = match operator {
            None => BTreeSet::new(),
            Some("==" | "!=") => BTreeSet::from([self.word()?]),
            Some(_) => self.set()?,
        };
        Some(LabelCondition { key, values, is_negated: !matches!(operator, Some("==" | "in")) })
    }

    fn set(&mut self) -> Option<BTreeSet<String>> {
        if !self.skip("(") {
            return None;
        }
        let mut values = BTreeSet::new();
        while !self.skip(")") {
            if !values.is_empty() && !self.skip(",") {
                return None;
            }
            values.insert(self.word()?);
        }
        Some(values)
    }

    fn word(&mut self) -> Option<String> {
        let mut word = String::new();
        let mut characters = self.0.chars();
        loop {
            match characters.next() {
                Some('\\') => word.push(characters.next()?),
                Some(next) if next.is_ascii_alphanumeric() || "._-".contains(next) => {
                    word.push(next);
                }
                _ => return (!word.is_empty()).then_some(word),
            }
            self.0 = characters.as_str().trim_start();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluates_each_operator() {
        let labels = Labels::from([("tier".into(), "web".into()), ("a b".into(), "ü".into())]);
        let matches = |text: &str| text.parse::<LabelSelector>().unwrap().matches(&labels);

        for text in [
            "",
            " tier ",
            "tier == web",
            "tier!=db",
            "tier in (db, web)",
            r"tier notin (), a\ b==\ü",
        ] {
            assert!(matches(text), "{text}");
        }

        for text in ["zone", "zone!=a", "tier==db", "tier in ()", "tier notin (web)", "tier,zone"] {
            assert!(!matches(text), "{text}");
        }
    }

    #[test]
    fn reports_position_of_error() {
        for (text, offset) in [("a=b", 1), ("a,", 2), ("a in (b", 7), ("a b", 2), ("\\", 0)] {
            assert_eq!(
                text.parse::<LabelSelector>().unwrap_err(),
                SelectorError { offset },
                "{text}"
            );
        }
    }
}
