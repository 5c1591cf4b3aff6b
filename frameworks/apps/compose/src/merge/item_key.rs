//! The keys by which the items of two lists are matched, in any of their notations.

use serde_json::Value;

use crate::mount::Mount;
use crate::node::YamlNode;
use crate::path_name::PathName;
use crate::report::Report;

/// Returns the key of an item of the list at `path`. By default, the whole item is its key.
pub(super) fn of(item: &Value, path: &[&str]) -> String {
    // The translation reports the invalid items.
    let node = YamlNode { value: item, path: String::new(), report: &Report::default() };

    let key = match path {
        ["services", _, "volumes"] => Mount::read(&node).map(|mount| mount.target),
        ["services", _, "ports"] => port(&node),
        ["services", _, "secrets"] | ["services", _, "build", "secrets"] => {
            file_target(&node, "/run/secrets")
        }
        ["services", _, "configs"] => file_target(&node, ""),
        ["services", _, "devices"] => device_target(&node),
        ["services", _, "tmpfs"] => node.text().and_then(|text| field(&text, 0)),
        ["services", _, "extra_hosts"] => node.text().map(|text| text.replacen([':', '='], "=", 1)),
        ["services", _, "env_file"] => {
            let file = node.peek("path").text().or_else(|| node.text());
            file.map(|file| PathName::new(&file).to_string())
        }
        _ => node.text(),
    };
    key.unwrap_or_else(|| item.to_string())
}

/// Returns `IP:PUBLISHED:TARGET/PROTOCOL`.
fn port(item: &YamlNode<'_>) -> Option<String> {
    let [target, published, address, protocol] = if let Some(text) = item.text() {
        let (ports, protocol) = text.split_once('/').unzip();
        let mut parts = ports.unwrap_or(&text).rsplitn(3, ':');
        [parts.next(), parts.next(), parts.next(), protocol].map(|part| part.map(str::to_owned))
    } else {
        ["target", "published", "host_ip", "protocol"].map(|key| item.peek(key).text())
    };

    let address = address.as_deref().unwrap_or("0.0.0.0").trim_matches(['[', ']']);
    let protocol = protocol.as_deref().unwrap_or("tcp");
    Some(format!("{address}:{}:{}/{protocol}", published.unwrap_or_default(), target?))
}

/// Returns the path of a secret or config in the container. A relative target is in `directory`.
fn file_target(item: &YamlNode<'_>, directory: &str) -> Option<String> {
    let target = item.text().or_else(|| long_target(item))?;
    Some(if target.starts_with('/') { target } else { format!("{directory}/{target}") })
}

fn device_target(item: &YamlNode<'_>) -> Option<String> {
    match item.text() {
        Some(text) => field(&text, 1).or(Some(text)),
        None => long_target(item),
    }
}

/// Returns the target of an item in the long notation, which is its source by default.
fn long_target(item: &YamlNode<'_>) -> Option<String> {
    item.peek("target").text().or_else(|| item.peek("source").text())
}

/// Returns a field of a text such as `SOURCE:TARGET:OPTIONS`.
fn field(text: &str, index: usize) -> Option<String> {
    text.split(':').nth(index).map(str::to_owned)
}
