//! Offer constraints: predicates on agent attributes that select the agents offered to a framework.

mod expression;

use mezzo_proto::v1::scheduler::attribute_constraint::predicate::Predicate as Wire;
use mezzo_proto::v1::scheduler::attribute_constraint::selector::{PseudoattributeType, Selector};
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;
use mezzo_types::AttributeValue;

use self::expression::Expression;
pub use self::expression::ExpressionMemory;
use crate::AgentOptions;

/// The constraints of one role. An agent matches if it satisfies every constraint of at least one
/// group (Mesos 1.11: `OfferConstraints`).
#[derive(Clone, Debug, PartialEq)]
pub struct Constraints {
    groups: Vec<Vec<Constraint>>,
    /// Memory of the compiled regular expressions, in bytes.
    expression_bytes: usize,
}

/// Matching a compiled regular expression of this many bytes takes about as long as one *check*. A
/// check tests whether one agent can be offered to one framework, and is the unit of the
/// allocator's work limit.
const CHECK_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq)]
struct Constraint {
    subject: Subject,
    predicate: Predicate,
}

#[derive(Clone, Debug, PartialEq)]
enum Subject {
    Hostname,
    Region,
    Zone,
    /// The agent's first attribute with this name.
    Attribute(String),
}

#[derive(Clone, Debug, PartialEq)]
enum Predicate {
    Exists(bool),
    Equals(String, bool),
    Matches(Expression, bool),
}

/// The reason why a constraint is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    #[error(
        "selector is empty: exactly one of 'attribute_name' and 'pseudoattribute_type' must be set"
    )]
    NoSelector,
    #[error("selector.pseudoattribute_type is unknown: it must be HOSTNAME, REGION or ZONE")]
    Pseudoattribute,
    #[error(
        "predicate is unset or unknown: set one of exists, not_exists, text_equals, \
         text_not_equals, text_matches and text_not_matches"
    )]
    NoPredicate,
    #[error("predicate has the regular expression '{text}', which cannot be used: {reason}")]
    Syntax { text: String, reason: String },
    #[error(
        "predicate has the regular expression '{text}', which cannot be used: the compiled \
         expression takes too much memory"
    )]
    TooLarge { text: String },
    #[error(
        "predicate has a regular expression that needs too much memory: all expressions in a \
         framework's offer constraints share {} bytes when compiled; use fewer or simpler expressions",
        ExpressionMemory::MAX
    )]
    Memory,
    #[error("predicate has a regular expression of {bytes} bytes: it may have at most {max}")]
    TooLong { bytes: usize, max: usize },
    #[error(
        "predicate has a non-ASCII regular expression that is too complex: all expressions in a \
         framework's offer constraints share one complexity limit; use fewer character classes, avoid \
         case-insensitive matching, or write the expressions in ASCII"
    )]
    UnicodeClasses,
    #[error(
        "predicate has a regular expression that is too expensive to compile: all expressions in a \
         framework's offer constraints share one limit; use fewer or simpler expressions"
    )]
    CompileWork,
}

impl Constraints {
    /// Parses the constraints of one role. All roles of a framework share the `memory` budget.
    ///
    /// # Errors
    /// Returns the group and the index (both from 0) of the first invalid constraint, and the
    /// reason.
    pub fn from_proto(
        message: &RoleConstraints,
        memory: &mut ExpressionMemory,
    ) -> Result<Self, (usize, usize, ConstraintError)> {
        let mut groups = Vec::with_capacity(message.groups.len());
        let before = memory.remaining_bytes();
        for (group, members) in message.groups.iter().enumerate() {
            let members = members.attribute_constraints.iter().enumerate();
            let members = members.map(|(index, constraint)| {
                let subject = parse_subject(constraint.selector.selector.as_ref());
                let predicate = parse_predicate(constraint.predicate.predicate.as_ref(), memory);
                let parsed =
                    subject.and_then(|subject| Ok(Constraint { subject, predicate: predicate? }));
                parsed.map_err(|error| (group, index, error))
            });
            groups.push(members.collect::<Result<_, _>>()?);
        }
        Ok(Constraints { groups, expression_bytes: before - memory.remaining_bytes() })
    }

    /// Returns the cost of matching the constraints against one agent, which counts towards the
    /// work limit of an allocation pass. A cost of 1 equals checking whether one agent can be
    /// offered to a framework without constraints.
    pub fn extra_work(&self) -> usize {
        self.groups.iter().map(Vec::len).sum::<usize>() + self.expression_bytes / CHECK_BYTES
    }

    /// Returns how much memory the constraints take, in bytes.
    pub fn bytes(&self) -> usize {
        let constraints = self.groups.iter().flatten();
        self.expression_bytes + constraints.map(Constraint::bytes).sum::<usize>()
    }

    pub(crate) fn allows(&self, agent: &AgentOptions) -> bool {
        self.groups
            .iter()
            .any(|group| group.iter().all(|constraint| constraint.is_satisfied_by(agent)))
    }
}

fn parse_subject(selector: Option<&Selector>) -> Result<Subject, ConstraintError> {
    match selector.ok_or(ConstraintError::NoSelector)? {
        Selector::AttributeName(name) => Ok(Subject::Attribute(name.clone())),
        Selector::PseudoattributeType(kind) => match PseudoattributeType::try_from(*kind) {
            Ok(PseudoattributeType::Hostname) => Ok(Subject::Hostname),
            Ok(PseudoattributeType::Region) => Ok(Subject::Region),
            Ok(PseudoattributeType::Zone) => Ok(Subject::Zone),
            Ok(PseudoattributeType::Unknown) | Err(_) => Err(ConstraintError::Pseudoattribute),
        },
    }
}

fn parse_predicate(
    predicate: Option<&Wire>,
    memory: &mut ExpressionMemory,
) -> Result<Predicate, ConstraintError> {
    Ok(match predicate.ok_or(ConstraintError::NoPredicate)? {
        Wire::Exists(_) => Predicate::Exists(true),
        Wire::NotExists(_) => Predicate::Exists(false),
        Wire::TextEquals(text) => Predicate::Equals(text.value.clone(), true),
        Wire::TextNotEquals(text) => Predicate::Equals(text.value.clone(), false),
        Wire::TextMatches(text) => Predicate::Matches(Expression::new(&text.regex, memory)?, true),
        Wire::TextNotMatches(text) => {
            Predicate::Matches(Expression::new(&text.regex, memory)?, false)
        }
    })
}

/// The agent's value for the attribute, hostname, region or zone that a constraint tests.
enum SubjectValue<'a> {
    Missing,
    Text(&'a str),
    /// A scalar or range attribute. As in Mesos, it satisfies every constraint that compares text
    /// or matches a regular expression, even a negated one.
    Other,
}

impl Constraint {
    /// Returns the memory used in bytes, excluding the regular expression.
    fn bytes(&self) -> usize {
        let name = if let Subject::Attribute(name) = &self.subject { name.len() } else { 0 };
        let text = if let Predicate::Equals(text, _) = &self.predicate { text.len() } else { 0 };
        size_of::<Self>() + name + text
    }

    fn is_satisfied_by(&self, agent: &AgentOptions) -> bool {
        let found = match &self.subject {
            Subject::Hostname => SubjectValue::Text(&agent.hostname),
            Subject::Region => {
                agent.region.as_deref().map_or(SubjectValue::Missing, SubjectValue::Text)
            }
            Subject::Zone => {
                agent.zone.as_deref().map_or(SubjectValue::Missing, SubjectValue::Text)
            }
            Subject::Attribute(name) => {
                let attribute = agent.attributes.iter().find(|attribute| *attribute.name == **name);
                match attribute.map(|attribute| &attribute.value) {
                    None => SubjectValue::Missing,
                    Some(AttributeValue::Text(text)) => SubjectValue::Text(text),
                    Some(AttributeValue::Scalar(_) | AttributeValue::Ranges(_)) => {
                        SubjectValue::Other
                    }
                }
            }
        };

        match (&self.predicate, found) {
            (Predicate::Exists(exists), found) => *exists != matches!(found, SubjectValue::Missing),
            (
                Predicate::Equals(_, expected) | Predicate::Matches(_, expected),
                SubjectValue::Missing,
            ) => !expected,
            (_, SubjectValue::Other) => true,
            (Predicate::Equals(wanted, expected), SubjectValue::Text(text)) => {
                (text == wanted) == *expected
            }
            (Predicate::Matches(expression, expected), SubjectValue::Text(text)) => {
                expression.matches(text) == *expected
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::scheduler::attribute_constraint::Selector as SelectorMessage;
    use mezzo_proto::v1::scheduler::attribute_constraint::{
        Predicate as PredicateMessage, predicate,
    };
    use mezzo_proto::v1::scheduler::{
        AttributeConstraint, offer_constraints::role_constraints::Group,
    };
    use mezzo_types::Attributes;

    use super::*;

    fn single_constraint(
        selector: Selector,
        predicate: Wire,
    ) -> Result<Constraints, ConstraintError> {
        let constraint = AttributeConstraint {
            selector: SelectorMessage { selector: Some(selector) },
            predicate: PredicateMessage { predicate: Some(predicate) },
        };
        let group = Group { attribute_constraints: vec![constraint] };
        let message = RoleConstraints { groups: vec![group] };
        Constraints::from_proto(&message, &mut ExpressionMemory::default())
            .map_err(|(_, _, error)| error)
    }

    fn all_predicates(value: &str) -> [Wire; 6] {
        let regex = format!("{value}|other");
        let value = value.to_owned();
        [
            Wire::Exists(predicate::Exists {}),
            Wire::NotExists(predicate::NotExists {}),
            Wire::TextEquals(predicate::TextEquals { value: value.clone() }),
            Wire::TextNotEquals(predicate::TextNotEquals { value }),
            Wire::TextMatches(predicate::TextMatches { regex: regex.clone() }),
            Wire::TextNotMatches(predicate::TextNotMatches { regex }),
        ]
    }

    /// Checks the predicates against the truth table of Mesos' `AttributeConstraintPredicate`.
    #[test]
    fn predicates_match_mesos() {
        let agent = AgentOptions {
            hostname: "n1".into(),
            region: Some("eu".into()),
            attributes: Attributes::parse("rack:r1;rack:r2;slots:4").unwrap(),
            ..AgentOptions::default()
        };
        let evaluate = |selector: Selector, value: &str| {
            all_predicates(value).map(|predicate| {
                single_constraint(selector.clone(), predicate).unwrap().allows(&agent)
            })
        };
        let named = |name: &str| Selector::AttributeName(name.to_owned());
        let pseudo = |kind: PseudoattributeType| Selector::PseudoattributeType(kind as i32);
        let same = [true, false, true, false, true, false];
        let different = [true, false, false, true, false, true];

        assert_eq!(evaluate(named("rack"), "r1"), same, "the first attribute of that name is used");
        assert_eq!(evaluate(named("rack"), "r2"), different);
        assert_eq!(evaluate(named("rack"), "r"), different, "the whole text must match");
        assert_eq!(
            evaluate(named("slots"), "4"),
            [true, false, true, true, true, true],
            "an attribute that is not text satisfies every text predicate"
        );
        assert_eq!(evaluate(named("gone"), "r1"), [false, true, false, true, false, true]);
        assert_eq!(evaluate(pseudo(PseudoattributeType::Hostname), "n1"), same);
        assert_eq!(evaluate(pseudo(PseudoattributeType::Region), "eu"), same);
        assert!(!evaluate(pseudo(PseudoattributeType::Zone), "a")[0]);
    }

    #[test]
    fn agent_must_satisfy_all_constraints_of_one_group() {
        let group = |values: &[&str]| Group {
            attribute_constraints: Vec::from_iter(values.iter().map(|value| AttributeConstraint {
                selector: SelectorMessage {
                    selector: Some(Selector::AttributeName((*value).into())),
                },
                predicate: PredicateMessage { predicate: Some(Wire::Exists(predicate::Exists {})) },
            })),
        };
        let message = RoleConstraints { groups: vec![group(&["a", "b"]), group(&["c"])] };
        let constraints =
            Constraints::from_proto(&message, &mut ExpressionMemory::default()).unwrap();

        for (attributes, expected) in [("a:1", false), ("a:1;b:1", true), ("c:1", true)] {
            let attributes = Attributes::parse(attributes).unwrap();
            let agent = AgentOptions { attributes, ..AgentOptions::default() };
            assert_eq!(constraints.allows(&agent), expected);
        }
    }

    #[test]
    fn rejects_invalid_or_oversized_expressions() {
        let error = |regex: &str| {
            let predicate = Wire::TextMatches(predicate::TextMatches { regex: regex.to_owned() });
            single_constraint(Selector::AttributeName("a".into()), predicate)
                .unwrap_err()
                .to_string()
        };

        assert_eq!(
            error("a("),
            "predicate has the regular expression 'a(', which cannot be used: error: unclosed group"
        );
        assert!(
            error(r"[ab]*a[ab]{20}").ends_with("the compiled expression takes too much memory")
        );
        assert!(error(r"\w{10000}").ends_with("the compiled expression takes too much memory"));
    }

    #[test]
    fn rejects_expressions_that_are_expensive_to_parse() {
        let parse = |regex: String| {
            let predicate = Wire::TextMatches(predicate::TextMatches { regex });
            single_constraint(Selector::AttributeName("a".into()), predicate).map(|_| ())
        };

        assert_eq!(parse("(?i)münchen-[0-9]+".to_owned()), Ok(()));
        assert_eq!(parse(format!("(?i){}", "[a-z]".repeat(50))), Ok(()));

        for regex in [
            format!("é(?i){}", r"[\S&&a]".repeat(20)),
            format!("(?iu){}", r"[\S&&a]".repeat(20)),
            format!("é{}", r"\w".repeat(2000)),
        ] {
            assert_eq!(parse(regex), Err(ConstraintError::UnicodeClasses));
        }
        assert!(matches!(parse("a".repeat(20_000)), Err(ConstraintError::TooLong { .. })));
    }

    /// Parses `count` constraints that each match the host name against `regex`.
    fn parse_repeated(regex: &str, count: usize) -> Result<(), ConstraintError> {
        let predicate = Wire::TextMatches(predicate::TextMatches { regex: regex.to_owned() });
        let selector = Selector::PseudoattributeType(PseudoattributeType::Hostname as i32);
        let constraint = AttributeConstraint {
            selector: SelectorMessage { selector: Some(selector) },
            predicate: PredicateMessage { predicate: Some(predicate) },
        };
        let group = Group { attribute_constraints: vec![constraint; count] };
        let message = RoleConstraints { groups: vec![group] };
        Constraints::from_proto(&message, &mut ExpressionMemory::default())
            .map(|_| ())
            .map_err(|(_, _, error)| error)
    }

    mod stress {
        use super::*;

        #[test]
        fn rejects_expressions_that_are_expensive_to_compile() {
            // The DFA has about 25 states, and each stands for 800 states of the NFA.
            let regex = "(?s)(?:.*){400}.{20}[13579BDFHJLNPRTVXZbdfhjlnprtvxz]";
            assert_eq!(parse_repeated(regex, 1), Ok(()));
            assert_eq!(parse_repeated(regex, 100), Err(ConstraintError::CompileWork));
        }
    }

    #[test]
    fn the_memory_of_all_expressions_is_limited() {
        assert_eq!(parse_repeated(r"node-[0-9]+\.example\.com", 300), Ok(()));
        assert_eq!(
            parse_repeated(r"\w{300}", 300),
            Err(ConstraintError::Memory),
            "each short pattern compiles to an automaton of several KB"
        );
    }
}
