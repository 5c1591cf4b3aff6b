//! Short names of tasks and agents for the narrow tables.

use std::collections::HashMap;
use std::hash::Hash;

use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_types::Uuid16;

use crate::client::find::{known_agents, machine_names};

/// Length of a UUID with its dashes.
const UUID_CHARS: usize = 36;
/// Length of the first group of a UUID.
const UUID_PREFIX_CHARS: usize = 8;

/// Cuts a task id after the first group of the UUID in it, if any. Commands accept the beginning of
/// an id.
pub(super) fn task_id_prefix(id: &str) -> &str {
    let is_uuid =
        |&start: &usize| id.get(start..start + UUID_CHARS).and_then(Uuid16::parse).is_some();
    (0..id.len()).find(is_uuid).map_or(id, |start| &id[..start + UUID_PREFIX_CHARS])
}

/// Returns the part of an agent id after the cluster's id, such as `S3`, which commands accept.
pub(super) fn agent_id_suffix(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or(id)
}

/// Returns for each agent id the shortest name that only this agent's machine has, or else its
/// address.
pub(super) fn machines(agents: &GetAgents) -> HashMap<&str, &str> {
    let names = ShortNames::new(known_agents(agents).flat_map(|info| {
        machine_names(info).into_iter().map(|name| (name, info.hostname.as_str()))
    }));
    HashMap::from_iter(known_agents(agents).filter_map(|info| {
        let name = machine_names(info).into_iter().find(|name| names.is_unique(name));
        Some((info.id.as_ref()?.value.as_str(), name.unwrap_or(&info.hostname)))
    }))
}

/// Tells which short names stand for only one full name.
pub(super) struct ShortNames<'a, K>(HashMap<K, Option<&'a str>>);

impl<'a, K: Hash + Eq> ShortNames<'a, K> {
    /// Takes pairs of a short and a full name.
    pub(super) fn new(pairs: impl Iterator<Item = (K, &'a str)>) -> Self {
        let mut names = HashMap::new();
        for (short, full) in pairs {
            let only = names.entry(short).or_insert(Some(full));
            if *only != Some(full) {
                *only = None;
            }
        }
        Self(names)
    }

    pub(super) fn is_unique(&self, short: &K) -> bool {
        self.0.get(short).is_some_and(Option::is_some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_only_ids_with_a_uuid() {
        let id = "é.instance-5a1d3c9e-0b7f-4c21-9d6e-2f8a7b4c1e03._app.1";
        assert_eq!(task_id_prefix(id), "é.instance-5a1d3c9e");
        assert_eq!(task_id_prefix(&id[..40]), &id[..40]);
    }

    #[test]
    fn shared_short_name_is_not_unique() {
        let pairs = [("a", "1"), ("a", "1"), ("b", "2"), ("b", "3"), ("b", "2")];
        let names = ShortNames::new(pairs.into_iter());
        assert!(names.is_unique(&"a") && !names.is_unique(&"b"));
    }
}
