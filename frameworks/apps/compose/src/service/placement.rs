//! Swarm's `deploy.placement`. The labels of nodes are the attributes of agents.

use mezzo_toolkit::{Operator, Pattern, PatternError};

use super::{Service, push_unique};
use crate::node::Node;

pub(super) fn write(service: &mut Service<'_>) {
    let placement = service.node.get("deploy").get("placement");
    for item in placement.get("constraints").items() {
        if let Some((field, operator)) = constraint(&item) {
            constrain(service, &field, &operator);
        }
    }

    for item in placement.get("preferences").items() {
        let spread = item.get("spread").required();
        if let Some(field) = spread.text().and_then(|key| field(&key, &spread)) {
            spread.note(format!("only agents with the attribute '{field}' can run the service"));
            constrain(service, &field, &Operator::GroupBy(None));
        }
    }

    if let Some(max @ 1..) = placement.get("max_replicas_per_node").count() {
        constrain(service, "hostname", &Operator::MaxPer(max));
        service.is_exclusive = true;
    }
}

fn constrain(service: &mut Service<'_>, field: &str, operator: &Operator) {
    push_unique(&mut service.definition.constraints, operator.to_words(field));
}

/// Returns the agents' field that a constraint tests, and the test.
fn constraint(item: &Node<'_>) -> Option<(String, Operator)> {
    let text = item.text()?;
    let is_equal = text.contains("==");
    let Some((key, value)) = text.split_once("==").or(text.split_once("!=")) else {
        return item
            .fail(format!("is '{text}', but must have the form KEY == VALUE or KEY != VALUE"));
    };

    match (key.trim(), is_equal, value.trim()) {
        // All agents meet these constraints.
        ("node.role", true, "worker")
        | ("node.role", false, "manager")
        | ("node.platform.os", true, "linux") => None,
        (key, true, value) => Some((field(key, item)?, Operator::Is(value.to_owned()))),
        (key, false, value) => match Pattern::new(&literal_pattern(value)) {
            Ok(pattern) => Some((field(key, item)?, Operator::Unlike(pattern))),
            Err(PatternError::TooLarge) => {
                item.fail("has a value that is too long; shorten the value")
            }
            Err(error) => item.fail(error),
        },
    }
}

fn field(key: &str, origin: &Node<'_>) -> Option<String> {
    let field = match key {
        "node.hostname" => Some("hostname"),
        "node.id" => Some("@agent"),
        _ => key.strip_prefix("node.labels.").or(key.strip_prefix("engine.labels.")),
    };
    field.map(str::to_owned).or_else(|| {
        origin.fail(format!(
            "agents have no '{key}'; remove the item, or start them with --attributes NAME:VALUE \
             and use node.labels.NAME"
        ))
    })
}

fn literal_pattern(value: &str) -> String {
    let mut pattern = String::new();
    for character in value.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}
