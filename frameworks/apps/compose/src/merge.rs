//! The rules by which a later file, or a service with `extends`, changes earlier settings.

mod item_key;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::node::YamlNode;
use crate::report::Report;

/// Merges `later` into `base`. Both values are at `path` in their documents.
pub(crate) fn merge(base: &mut Value, mut later: Value, path: &[&str], report: &Report) {
    if base.is_null() || replaces(base, &later, path) {
        *base = later;
        return;
    }
    if later.is_null() {
        return;
    }

    normalize(base, path, report);
    normalize(&mut later, path, report);

    match (base, later) {
        (Value::Object(fields), Value::Object(later)) => {
            for (key, value) in later {
                let field = fields.entry(&key).or_insert(Value::Null);
                merge(field, value, &[path, &[&key]].concat(), report);
            }
        }
        (Value::Array(items), Value::Array(later)) => append(items, later, path),
        (Value::Object(_) | Value::Array(_), _) => report.error(
            &path.join("."),
            "has different types in the merged files; use one type, or replace it with !override",
        ),
        (base, later) => *base = later,
    }
}

/// Returns whether `later` takes the place of `base`, even if it is null, a list or a mapping.
fn replaces(base: &Value, later: &Value, path: &[&str]) -> bool {
    let ["services", _, setting @ ..] = path else { return false };
    match setting {
        ["command" | "entrypoint"]
        | ["healthcheck", "test"]
        | ["environment" | "labels" | "ulimits", _]
        | ["deploy", "labels", _]
        | ["build", "args" | "labels" | "ulimits", _] => true,
        // The options of one driver mean nothing to another driver.
        ["logging"] => {
            base["driver"].as_str().zip(later["driver"].as_str()).is_some_and(|(a, b)| a != b)
        }
        _ => false,
    }
}

/// Rewrites a setting that has several notations in the notation that can be merged.
pub(crate) fn normalize(value: &mut Value, path: &[&str], report: &Report) {
    let node = YamlNode { value, path: path.join("."), report };
    *value = match (path, node.value) {
        (
            ["services", _, "environment" | "labels" | "annotations" | "sysctls"]
            | ["services", _, "deploy", "labels"]
            | ["services", _, "build", "args" | "labels" | "additional_contexts" | "ssh"]
            | ["networks" | "volumes", _, "labels"],
            Value::Array(_),
        ) => Value::from_iter(node.pairs()),
        (["services", _, "build"], Value::String(context)) => {
            Value::from_iter([("context", context.as_str())])
        }
        (["services", _, "networks"], Value::Array(_)) => with_settings(&node, &Value::Null),
        (["services", _, "depends_on"], Value::Array(_)) => {
            let defaults = [("condition", "service_started"), ("required", "true")];
            with_settings(&node, &Value::from_iter(defaults))
        }
        (
            ["services", _, "extra_hosts"] | ["services", _, "build", "extra_hosts"],
            Value::Object(_),
        ) => host_list(&node),
        (["services", _, "dns" | "dns_search" | "env_file" | "tmpfs"], Value::String(_)) => {
            Value::from_iter(node.texts())
        }
        _ => return,
    };
}

/// Turns a list of names into a mapping in which each name has `settings`.
fn with_settings(names: &YamlNode<'_>, settings: &Value) -> Value {
    names.texts().into_iter().map(|name| (name, settings.clone())).collect()
}

/// Turns a mapping from hosts to their addresses into a list of `HOST=ADDRESS`.
fn host_list(hosts: &YamlNode<'_>) -> Value {
    let mut items = Vec::new();
    for (host, addresses) in hosts.entries() {
        items.extend(addresses.texts().iter().map(|address| format!("{host}={address}")));
    }
    items.into()
}

/// Appends the items of `later`. An item with the key of an earlier item takes that item's place.
fn append(items: &mut Vec<Value>, later: Vec<Value>, path: &[&str]) {
    let keys = items.iter().map(|item| item_key::of(item, path));
    let positions = BTreeMap::from_iter(keys.zip(0..));

    for item in later {
        match positions.get(&item_key::of(&item, path)) {
            Some(&position) => items[position] = item,
            None => items.push(item),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml_documents;

    fn service(keys: &str) -> Value {
        yaml_documents(&format!("{{{keys}}}")).unwrap().remove(0)
    }

    #[track_caller]
    fn assert_merges(base: &str, later: &str, expected: &str) {
        let report = Report::default();
        let mut merged = service(base);
        merge(&mut merged, service(later), &["services", "a"], &report);

        assert_eq!(merged, service(expected));
        assert_eq!(report.finish().errors.first(), None);
    }

    #[test]
    fn merges_mappings_and_appends_new_items() {
        assert_merges(
            "image: a, user: a, expose: [1, 2], deploy: {replicas: 2}",
            "image: b, user: null, expose: ['1', 3], deploy: {mode: global}",
            "image: b, user: a, expose: ['1', 2, 3], deploy: {replicas: 2, mode: global}",
        );
    }

    #[test]
    fn merges_extension_like_other_keys() {
        assert_merges(
            "x-mezzo: {routes: [a], disk: 5}",
            "x-mezzo: {routes: [a, b]}",
            "x-mezzo: {routes: [a, b], disk: 5}",
        );
    }

    #[test]
    fn merges_builds_in_both_notations() {
        assert_merges("build: a", "build: {target: b}", "build: {context: a, target: b}");
        assert_merges(
            "build: {context: a, args: [A=1, B=2], secrets: [a]}",
            "build: {args: {B: , C: 3}, secrets: [{source: b, target: a}]}",
            "build: {context: a, args: {A: '1', B: , C: 3}, secrets: [{source: b, target: a}]}",
        );
    }

    #[test]
    fn replaces_commands() {
        assert_merges(
            "command: [a], entrypoint: [a], healthcheck: {test: [CMD, a], retries: 1}",
            "command: [b], entrypoint: null, healthcheck: {test: b}",
            "command: [b], entrypoint: null, healthcheck: {test: b, retries: 1}",
        );
    }

    #[test]
    fn keeps_log_options_only_for_the_same_driver() {
        let base = "logging: {driver: a, options: {x: 1}}";
        assert_merges(base, "logging: {driver: a}", base);
        assert_merges(base, "logging: {driver: b}", "logging: {driver: b}");
    }

    #[test]
    fn mixes_notations() {
        assert_merges(
            "environment: {A: 1, B: 2}, networks: [a], env_file: a, extra_hosts: {a: '::1'}",
            "environment: [B, C=3], networks: {b: }, env_file: b, extra_hosts: ['a:::1', b=::2]",
            "environment: {A: 1, B: , C: '3'}, networks: {a: , b: }, env_file: [a, b], \
             extra_hosts: ['a:::1', b=::2]",
        );
    }

    #[test]
    fn replaces_items_with_the_same_key() {
        for (key, base, same, other) in [
            ("volumes", "'./a:/a/:ro'", "{type: tmpfs, target: /a}", "'./a:/b'"),
            ("ports", "'80:8'", "{published: 80, target: 8, mode: host}", "'80:8/udp'"),
            ("secrets", "a", "{source: b, target: /run/secrets/a}", "{source: a, target: b}"),
            ("configs", "a", "{source: b, target: /a}", "b"),
            ("devices", "/dev/a", "'/dev/b:/dev/a:r'", "'/dev/a:/dev/b'"),
            ("tmpfs", "/a", "'/a:size=1m'", "/b"),
            ("env_file", "a", "{path: ./a, required: false}", "b"),
        ] {
            assert_merges(
                &format!("{key}: [{base}]"),
                &format!("{key}: [{other}, {same}]"),
                &format!("{key}: [{same}, {other}]"),
            );
        }
    }

    #[test]
    fn reports_invalid_settings_that_the_merge_would_drop() {
        let report = Report::default();
        let mut base = service("environment: [{A: 1}], ports: [1]");
        merge(&mut base, service("environment: {B: 2}, ports: 2"), &["services", "a"], &report);

        let paths = Vec::from_iter(report.finish().errors.into_iter().map(|error| error.path));
        assert_eq!(paths, ["services.a.environment[0]", "services.a.ports"]);
    }
}
