//! Swarm's `deploy.placement`. The labels of nodes are the attributes of agents.

use mezzo_toolkit::{Operator, Pattern, PatternError};

use super::{Service, push_unique};
use crate::node::YamlNode;

const MANAGERS: &str = "no agent meets it, because services run only on workers; remove the item, \
                        or choose an agent with node.hostname";
const LINUX: &str = "no agent meets it, because all agents run Linux; remove the item";

pub(super) fn write(service: &mut Service<'_>) {
    let placement = service.node.get("deploy").get("placement");
    for item in placement.get("constraints").items() {
        if let Some((field, operator)) = constraint(&item) {
            constrain(service, &field, &operator, item.text().unwrap_or_default());
        }
    }

    for item in placement.get("preferences").items() {
        let spread = item.get("spread").required();
        if let Some(field) = spread.text().and_then(|key| field(&key, &spread)) {
            spread.warn(format!("only agents with the attribute '{field}' can run the service"));
            constrain(service, &field, &Operator::GroupBy(None), format!("spread: {field}"));
        }
    }

    if let Some(max @ 1..) = placement.get("max_replicas_per_node").count() {
        let written = format!("max_replicas_per_node: {max}");
        constrain(service, "hostname", &Operator::MaxPer(max), written);
        service.is_exclusive = true;
    }
}

fn constrain(service: &mut Service<'_>, field: &str, operator: &Operator, written: String) {
    let words = operator.to_words(field);
    service.output.constraints.insert(words.join(":"), written);
    push_unique(&mut service.definition.constraints, words);
}

/// Returns the agents' field that a constraint tests, and the test.
fn constraint(item: &YamlNode<'_>) -> Option<(String, Operator)> {
    let text = item.text()?;
    let is_equal = text.contains("==");
    let Some((key, value)) = text.split_once("==").or(text.split_once("!=")) else {
        return item
            .fail(format!("is '{text}', but must have the form KEY == VALUE or KEY != VALUE"));
    };

    // As in Swarm, the case of these values does not matter.
    let key = key.trim();
    let lower_case = value.trim().to_ascii_lowercase();
    let value = match key {
        "node.role" => return check_fixed(item, is_equal == (lower_case == "worker"), MANAGERS),
        "node.platform.os" => return check_fixed(item, is_equal == (lower_case == "linux"), LINUX),
        "node.platform.arch" => architecture(&lower_case),
        "node.hostname" => &lower_case,
        _ => value.trim(),
    };

    let field = field(key, item)?;
    // `mezzo agents` shows only the last part of an id.
    let is_suffix = key == "node.id" && !value.contains('-');
    if is_equal && !is_suffix {
        return Some((field, Operator::Is(value.to_owned())));
    }

    let prefix = if is_suffix { "(.*-)?" } else { "" };
    match Pattern::new(&format!("{prefix}{}", literal_pattern(value))) {
        Ok(pattern) if is_equal => Some((field, Operator::Like(pattern))),
        Ok(pattern) => Some((field, Operator::Unlike(pattern))),
        Err(PatternError::TooLarge) => item.fail("has a value that is too long; shorten the value"),
        Err(error) => item.fail(error),
    }
}

/// Handles a property that is the same on all agents, and therefore needs no constraint.
fn check_fixed<T>(item: &YamlNode<'_>, is_met: bool, rule: &str) -> Option<T> {
    if is_met { None } else { item.fail(rule) }
}

/// Returns the kernel's name of an architecture, which agents and Swarm's nodes report.
fn architecture(name: &str) -> &str {
    match name {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}

fn field(key: &str, origin: &YamlNode<'_>) -> Option<String> {
    let field = match key {
        "node.hostname" => Some("@name"),
        "node.id" => Some("@agent"),
        "node.platform.arch" => Some("@arch"),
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
