//! Swarm's `deploy.placement`. The labels of nodes are the attributes of agents.

use super::Service;
use crate::node::Node;

pub(super) fn write(service: &mut Service<'_>) {
    let placement = service.node.get("deploy").get("placement");
    for item in placement.get("constraints").items() {
        if let Some(constraint) = constraint(&item) {
            service.push("constraints", constraint);
        }
    }
    for item in placement.get("preferences").items() {
        let spread = item.get("spread").required();
        if let Some(field) = spread.text().and_then(|key| field(&key, &spread)) {
            spread.note(format!("only agents with the attribute '{field}' can run the service"));
            service.push("constraints", [field.as_str(), "GROUP_BY"]);
        }
    }
    if let Some(max @ 1..) = placement.get("max_replicas_per_node").count() {
        service.push("constraints", ["hostname", "MAX_PER", &max.to_string()]);
        service.is_exclusive = true;
    }
}

fn constraint(item: &Node<'_>) -> Option<[String; 3]> {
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
        (key, true, value) => Some([field(key, item)?, "IS".to_owned(), value.to_owned()]),
        (key, false, value) => {
            Some([field(key, item)?, "UNLIKE".to_owned(), literal_pattern(value)])
        }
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
