//! Checks that among the schedulers' crates, only `frameworks/instances` builds KILL, RECONCILE,
//! RESERVE, UNRESERVE, CREATE, GROW_VOLUME and DESTROY. Any other code would bypass its gate.
//!
//! The check reads text, for the reasons that `style` gives.

use anyhow::Result;

use crate::sources::{self, ends_name};

/// Git's patterns for the checked files.
const FILES: [&str; 2] = ["frameworks/*/src/*.rs", ":!frameworks/instances"];
/// The modules and enums that have the messages, their types, and the SDK's builders.
const PARENTS: [&str; 4] = ["call", "operation", "Type", "ResourceOperation"];
/// The names of these items, in lower case and without underscores.
const ITEMS: [&str; 9] = [
    "kill",
    "reconcile",
    "reserve",
    "reservefrom",
    "unreserve",
    "create",
    "grow",
    "growvolume",
    "destroy",
];
/// The SDK's methods that send such a call. The cores have no SDK, and may use the same names.
const SDK_METHODS: [&str; 8] = [
    ".kill(",
    ".kill_task(",
    ".reconcile(",
    ".reserve_resources(",
    ".unreserve_resources(",
    ".create_volumes(",
    ".grow_volume(",
    ".destroy_volumes(",
];

pub(super) fn violations() -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for (name, source) in sources::read(&FILES)? {
        for item in reserved_items(&name, &source) {
            violations.push(format!(
                "{name} uses `{item}`; call the engine in frameworks/instances instead"
            ));
        }
    }
    Ok(violations)
}

/// Returns the reserved items that the code before a file's unit tests imports or uses.
fn reserved_items(path: &str, source: &str) -> Vec<String> {
    let code = sources::without_tests(source);

    let mut items = Vec::new();
    if !path.contains("/core/") {
        items.extend(
            SDK_METHODS.into_iter().filter(|method| code.contains(method)).map(String::from),
        );
    }

    for (index, separator) in code.match_indices("::") {
        let parent = code[..index].rsplit(ends_name).next().unwrap_or_default();
        if !PARENTS.contains(&parent) {
            continue;
        }

        for name in names_at(&code[index + separator.len()..]) {
            if ITEMS.contains(&name.replace('_', "").to_lowercase().as_str()) {
                items.push(format!("{parent}::{name}"));
            }
        }
    }
    items
}

/// Returns the name or the list of names with which `code` begins, unless that is a mere pattern.
fn names_at(code: &str) -> Vec<&str> {
    if code.starts_with('{') {
        let list = code.split_once('}').map_or(code, |(list, _)| list);
        return list.split(ends_name).collect();
    }

    let (name, rest) = code.split_at(code.find(ends_name).unwrap_or(code.len()));
    let is_pattern = [" { .. }", " =>", " | "].iter().any(|sign| rest.starts_with(sign));
    if is_pattern { Vec::new() } else { vec![name] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_way_to_build_a_reserved_call() {
        for (source, item) in [
            ("calls.kill(task, None).await", ".kill("),
            ("of_type(Type::Kill)", "Type::Kill"),
            ("use v1::scheduler::call::{self, Reconcile};", "call::Reconcile"),
            ("pool.apply(&ResourceOperation::Destroy { volumes })", "ResourceOperation::Destroy"),
            ("mezzo_sdk::operation::grow_volume(volume, space)", "operation::grow_volume"),
        ] {
            assert_eq!(reserved_items("frameworks/shell/src/lib.rs", source), [item]);
        }
    }

    #[test]
    fn allows_patterns_tests_and_similar_names() {
        for source in [
            "matches!(operation, ResourceOperation::Grow { .. })",
            "cluster.engine.kill(owner, task, reason)",
            "Command::Kill, Type::ReconcileOperations, VolumeOperation::Create",
            "#[cfg(test)]\nmod tests { Type::Kill }",
        ] {
            assert!(
                reserved_items("frameworks/apps/core/src/lib.rs", source).is_empty(),
                "{source}"
            );
        }
    }
}
