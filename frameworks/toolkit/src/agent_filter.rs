//! Translates placement constraints into the master's offer constraints and lists of agents.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::scheduler::attribute_constraint::predicate::{
    Exists, Predicate, TextEquals, TextMatches, TextNotEquals, TextNotMatches,
};
use mezzo_proto::v1::scheduler::attribute_constraint::selector::{PseudoattributeType, Selector};
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;
use mezzo_proto::v1::scheduler::offer_constraints::role_constraints::Group;
use mezzo_proto::v1::scheduler::{self, AttributeConstraint, attribute_constraint};
use mezzo_types::AgentId;

use crate::{Constraint, Operator};

/// The master's limit on the excluded agents of one demand.
const EXCLUDED_MAX: usize = 1024;
/// Number of offer constraints in one demand. The 32 demands of a call then stay below the master's
/// limit of 1,000.
const CONDITIONS_MAX: usize = 31;
/// Number of host names above which agent ids replace the names. Names are more exact, because
/// agents can share a host.
const HOSTNAMES_MAX: usize = 16;

/// The agents that a demand allows. A rule that cannot be translated is omitted, so the filter may
/// allow too many agents.
#[derive(Clone, Debug)]
pub(crate) struct AgentFilter {
    required: Option<AgentId>,
    excluded: BTreeSet<AgentId>,
    /// An agent must satisfy all conditions of at least one group.
    groups: Vec<Vec<AttributeConstraint>>,
    is_exact: bool,
}

impl Default for AgentFilter {
    fn default() -> Self {
        let groups = vec![Vec::new()];
        AgentFilter { required: None, excluded: BTreeSet::new(), groups, is_exact: true }
    }
}

impl AgentFilter {
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }

    pub fn allows_no_agent(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn require(&mut self, agent: AgentId) {
        if self.required.as_ref().is_some_and(|required| *required != agent) {
            self.groups.clear();
        }
        self.required = Some(agent);
    }

    pub fn exclude(&mut self, agents: impl Iterator<Item = AgentId>) {
        for agent in agents {
            if self.excluded.len() == EXCLUDED_MAX && !self.excluded.contains(&agent) {
                self.is_exact = false;
                return;
            }
            self.excluded.insert(agent);
        }
    }

    /// Requires that `field` exists and has none of `values`.
    pub fn exclude_values<'a>(&mut self, field: &str, values: impl Iterator<Item = &'a String>) {
        let mut predicates = vec![Predicate::Exists(Exists {})];
        for value in values {
            predicates.push(Predicate::TextNotEquals(TextNotEquals { value: value.clone() }));
        }
        self.add_alternatives(field, vec![predicates]);
    }

    /// Adds a constraint. `counts` and `by_agent` hold the numbers of placed instances, by value
    /// and by agent.
    pub fn add(
        &mut self,
        constraint: &Constraint,
        counts: &BTreeMap<String, u32>,
        by_agent: &BTreeMap<AgentId, u32>,
        target: u32,
    ) {
        let field = constraint.field();
        match constraint.operator() {
            Operator::Is(value) | Operator::Cluster(Some(value)) if field == "@agent" => {
                self.require(value.as_str().into());
            }
            Operator::Is(value) | Operator::Cluster(Some(value)) => {
                self.add_alternatives(field, vec![vec![equals(value)]]);
            }
            Operator::Like(pattern) => {
                let like = Predicate::TextMatches(TextMatches { regex: pattern.as_str().into() });
                self.add_alternatives(field, vec![vec![like]]);
            }
            Operator::Unlike(pattern) => {
                let regex = pattern.as_str().to_owned();
                let unlike = Predicate::TextNotMatches(TextNotMatches { regex });
                self.add_alternatives(field, vec![vec![unlike]]);
            }
            _ if counts.len() > EXCLUDED_MAX => self.is_exact = false,
            Operator::Cluster(None) if !counts.is_empty() => {
                self.allow_used_values(constraint, counts, target);
            }
            Operator::GroupBy(Some(groups)) if counts.len() >= *groups as usize => {
                self.allow_used_values(constraint, counts, target);
            }
            _ if field == "@agent" || (is_hostname(field) && counts.len() > HOSTNAMES_MAX) => {
                self.exclude_full_agents(constraint, by_agent, target);
            }
            _ => self.exclude_full_values(constraint, counts, target),
        }
    }

    pub fn write_to(self, message: &mut scheduler::Demand) {
        message.agent_id = self.required.as_ref().map(AgentId::to_proto);
        message.excluded_agent_ids = self.excluded.iter().map(AgentId::to_proto).collect();
        // The master refuses an empty group.
        if self.groups.iter().all(|group| !group.is_empty()) {
            let groups = self.groups.into_iter();
            let groups = groups.map(|attribute_constraints| Group { attribute_constraints });
            message.constraints = Some(RoleConstraints { groups: groups.collect() });
        }
    }

    /// Translates a constraint that allows no value without an instance.
    fn allow_used_values(
        &mut self,
        rule: &Constraint,
        counts: &BTreeMap<String, u32>,
        target: u32,
    ) {
        let allowed = counts.keys().filter(|value| rule.allows(Some(value), counts, target));
        self.add_alternatives(rule.field(), allowed.map(|value| vec![equals(value)]).collect());
    }

    /// Translates a constraint that allows every value without an instance.
    fn exclude_full_values(
        &mut self,
        rule: &Constraint,
        counts: &BTreeMap<String, u32>,
        target: u32,
    ) {
        let full = counts.keys().filter(|value| !rule.allows(Some(value), counts, target));
        self.exclude_values(rule.field(), full);
    }

    /// Does the same for a field that has another value on each agent.
    fn exclude_full_agents(
        &mut self,
        rule: &Constraint,
        by_agent: &BTreeMap<AgentId, u32>,
        target: u32,
    ) {
        let counts =
            BTreeMap::from_iter(by_agent.iter().map(|(agent, count)| (agent.to_string(), *count)));
        let is_full = |agent: &&AgentId| !rule.allows(Some(agent.as_str()), &counts, target);
        self.exclude(by_agent.keys().filter(is_full).cloned());
    }

    /// Requires that `field` satisfies all predicates of at least one alternative.
    fn add_alternatives(&mut self, field: &str, alternatives: Vec<Vec<Predicate>>) {
        let Some(selector) = selector(field) else {
            self.is_exact = false;
            return;
        };
        if matches!(selector, Selector::AttributeName(_)) {
            self.is_exact &= !alternatives.iter().flatten().any(compares_numbers);
        }

        let mut groups = Vec::new();
        let mut conditions = 0;
        for predicates in &alternatives {
            for group in &self.groups {
                let mut group = group.clone();
                for predicate in predicates.iter().take(CONDITIONS_MAX + 1) {
                    let condition = condition(&selector, predicate);
                    if !group.contains(&condition) {
                        group.push(condition);
                    }
                }

                conditions += group.len();
                if conditions > CONDITIONS_MAX {
                    self.is_exact = false;
                    return;
                }
                groups.push(group);
            }
        }
        self.groups = groups;
    }
}

fn is_hostname(field: &str) -> bool {
    matches!(field, "hostname" | "@hostname")
}

/// Returns `None` for the fields that offer constraints cannot test.
fn selector(field: &str) -> Option<Selector> {
    let kind = match field {
        _ if is_hostname(field) => PseudoattributeType::Hostname,
        "@region" => PseudoattributeType::Region,
        "@zone" => PseudoattributeType::Zone,
        "@agent" | "@name" | "@arch" => return None,
        attribute => return Some(Selector::AttributeName(attribute.to_owned())),
    };
    Some(Selector::PseudoattributeType(kind as i32))
}

fn equals(value: &str) -> Predicate {
    Predicate::TextEquals(TextEquals { value: value.to_owned() })
}

fn condition(selector: &Selector, predicate: &Predicate) -> AttributeConstraint {
    AttributeConstraint {
        selector: attribute_constraint::Selector { selector: Some(selector.clone()) },
        predicate: attribute_constraint::Predicate { predicate: Some(predicate.clone()) },
    }
}

/// Returns whether a predicate seems to be meant for a number or a range. As in Mesos, such an
/// attribute satisfies every comparison of text.
fn compares_numbers(predicate: &Predicate) -> bool {
    let text = match predicate {
        Predicate::Exists(_) | Predicate::NotExists(_) => return false,
        Predicate::TextEquals(TextEquals { value })
        | Predicate::TextNotEquals(TextNotEquals { value }) => value,
        Predicate::TextMatches(TextMatches { regex })
        | Predicate::TextNotMatches(TextNotMatches { regex }) => regex,
    };
    !text.replace(r"\d", "").contains(char::is_alphabetic)
}
