//! A stated demand in a form that a scheduler can compare with agents, or pass to a peer.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::scheduler::attribute_constraint::predicate::Predicate;
use mezzo_proto::v1::scheduler::attribute_constraint::selector::{PseudoattributeType, Selector};
use mezzo_proto::v1::scheduler::{self, AttributeConstraint};
use mezzo_types::{Quantities, Resource, ResourceName, Resources, Scalar, UNRESERVED_ROLE};
use serde::{Deserialize, Serialize};

use crate::{AgentProfile, Pattern};

/// A task that waits for an offer. It omits the rules about maintenance and regions, the number of
/// ports, and revocable resources, so it may accept an agent that the real task refuses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingTask {
    pub role: String,
    /// The id of the only agent on which the task can run.
    pub agent: Option<String>,
    /// True if the master may evict other tasks for this task.
    pub preempt: bool,
    /// Scalar amounts by resource name.
    quantities: BTreeMap<String, f64>,
    ports: Vec<u32>,
    excluded_agents: BTreeSet<String>,
    /// An agent must pass all tests of at least one group, unless there is no group.
    constraints: Vec<Vec<FieldTest>>,
    /// The roles whose reservations the task accepts. Empty means all.
    accepted_roles: Vec<String>,
    /// The labels of the task's own reservation.
    reservation_labels: Vec<(String, Option<String>)>,
}

/// A test of a [field](AgentProfile::field) of an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct FieldTest {
    field: String,
    condition: Condition,
    /// The result of the condition that passes the test.
    expected: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Condition {
    Exists,
    Equals(String),
    Matches(String),
}

impl WaitingTask {
    /// Describes an entry of the call DEMAND for `role`.
    pub fn new(role: &str, demand: &scheduler::Demand) -> WaitingTask {
        let mut quantities = BTreeMap::new();
        for (name, amount) in &demand.quantities {
            let resource = ResourceName::from(name.as_str());
            let is_borrowed =
                demand.revocable() && [ResourceName::CPUS, ResourceName::MEM].contains(&resource);
            if resource != ResourceName::PORTS && !is_borrowed {
                quantities.insert(name.clone(), amount.value);
            }
        }

        let groups = demand.constraints.iter().flat_map(|constraints| &constraints.groups);
        let groups = groups.map(|group| group.attribute_constraints.iter());
        let labels = demand.reservation_labels.iter().flat_map(|labels| &labels.labels);
        WaitingTask {
            role: role.to_owned(),
            agent: demand.agent_id.as_ref().map(|id| id.value.clone()),
            preempt: demand.preempt(),
            quantities,
            ports: demand.ports.clone(),
            excluded_agents: demand.excluded_agent_ids.iter().map(|id| id.value.clone()).collect(),
            constraints: groups.map(|group| group.filter_map(FieldTest::new).collect()).collect(),
            accepted_roles: demand.accepted_roles.clone(),
            reservation_labels: labels.map(|own| (own.key.clone(), own.value.clone())).collect(),
        }
    }

    pub fn quantities(&self) -> Quantities {
        let amounts = self.quantities.iter().filter_map(|(name, amount)| {
            Some((ResourceName::from(name.as_str()), Scalar::from_f64(*amount).ok()?))
        });
        amounts.collect()
    }

    /// Returns a function that tells whether the task may run on an agent, given room. Compiles the
    /// regular expressions, so call this once for many agents.
    pub fn agent_test(&self) -> impl Fn(&AgentProfile) -> bool + use<'_> {
        let mut patterns = BTreeMap::new();
        for test in self.constraints.iter().flatten() {
            if let Condition::Matches(regex) = &test.condition {
                patterns.extend(Pattern::new(regex).ok().map(|pattern| (regex.as_str(), pattern)));
            }
        }

        move |agent| {
            let id = agent.id.as_str();
            let passes =
                |group: &Vec<FieldTest>| group.iter().all(|test| test.passes(agent, &patterns));
            self.agent.as_deref().is_none_or(|only| only == id)
                && !self.excluded_agents.contains(id)
                && (self.constraints.is_empty() || self.constraints.iter().any(passes))
        }
    }

    /// Returns the amounts that the task would add to its role's consumption if it took them from
    /// `resources`, or `None` if it does not fit. Reserved resources are consumed already.
    pub fn fit(&self, resources: &Resources) -> Option<Quantities> {
        let usable = resources.eligible_for(&self.role).filter(|resource| self.accepts(resource));
        let mut needed = self.quantities();
        let has_ports = self.ports.iter().all(|port| usable.ports().contains_value((*port).into()));
        if !has_ports || !usable.quantities().contains(&needed) {
            return None;
        }

        needed.subtract_all(&usable.without(&usable.unreserved()).quantities());
        Some(needed)
    }

    fn accepts(&self, resource: &Resource) -> bool {
        let role = resource.reservation_role().unwrap_or(UNRESERVED_ROLE);
        if !self.accepted_roles.is_empty() && !self.accepted_roles.iter().any(|own| own == role) {
            return false;
        }

        let labels = resource.reservations.last().map(|reservation| &reservation.labels);
        let Some(labels) = labels.filter(|labels| !labels.is_empty()) else { return true };
        let has_label = |(key, value): &(String, Option<String>)| {
            labels.iter().any(|label| label == (key.as_str(), value.as_deref()))
        };
        !self.reservation_labels.is_empty() && self.reservation_labels.iter().all(has_label)
    }
}

impl FieldTest {
    fn new(constraint: &AttributeConstraint) -> Option<FieldTest> {
        let field = match constraint.selector.selector.as_ref()? {
            Selector::AttributeName(name) => name.as_str(),
            Selector::PseudoattributeType(kind) => match (*kind).try_into().ok()? {
                PseudoattributeType::Hostname => "@hostname",
                PseudoattributeType::Region => "@region",
                PseudoattributeType::Zone => "@zone",
                PseudoattributeType::Unknown => return None,
            },
        };

        let (condition, expected) = match constraint.predicate.predicate.clone()? {
            Predicate::Exists(_) => (Condition::Exists, true),
            Predicate::NotExists(_) => (Condition::Exists, false),
            Predicate::TextEquals(text) => (Condition::Equals(text.value), true),
            Predicate::TextNotEquals(text) => (Condition::Equals(text.value), false),
            Predicate::TextMatches(text) => (Condition::Matches(text.regex), true),
            Predicate::TextNotMatches(text) => (Condition::Matches(text.regex), false),
        };
        Some(FieldTest { field: field.to_owned(), condition, expected })
    }

    fn passes(&self, agent: &AgentProfile, patterns: &BTreeMap<&str, Pattern>) -> bool {
        let Some(value) = agent.field(&self.field) else { return !self.expected };
        let result = match &self.condition {
            Condition::Exists => Some(true),
            Condition::Equals(text) => Some(text == value),
            Condition::Matches(regex) => patterns.get(regex.as_str()).map(|own| own.matches(value)),
        };
        result.is_none_or(|result| result == self.expected)
    }
}
