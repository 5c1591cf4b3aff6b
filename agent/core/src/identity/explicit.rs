//! Separates the resources and attributes that flags set from those that the machine or a plugin
//! reports.
//!
//! The reconfiguration policy guards against mistakes in flags. A reported value is a fact, and may
//! always change.

use std::collections::BTreeSet;

use mezzo_proto::storage::v1::{AgentIdentity, PropertyNames};
use mezzo_proto::v1;

use super::compatibility::resources;
use crate::config::Config;

/// Detected resources of which `--resources` may claim more than the machine has.
const OVERRIDABLE: [&str; 3] = ["cpus", "mem", "disk"];

/// Returns the distinct names of the resources and of the attributes.
pub fn property_names(resources: &[v1::Resource], attributes: &[v1::Attribute]) -> PropertyNames {
    let resources = BTreeSet::from_iter(resources.iter().map(|resource| &resource.name));
    let attributes = BTreeSet::from_iter(attributes.iter().map(|attribute| &attribute.name));
    PropertyNames {
        resources: resources.into_iter().cloned().collect(),
        attributes: attributes.into_iter().cloned().collect(),
    }
}

/// Reduces the recorded and the current description to the parts that the policy governs: the
/// resources and attributes that a flag sets now or has set before. For a record of an earlier
/// release, only the current flags are known.
pub(super) fn governed(record: &AgentIdentity, config: &Config) -> [v1::AgentInfo; 2] {
    let mut infos = [record.info.clone().unwrap_or_default(), config.info.clone()];
    let mut names = config.explicit.clone();
    if let Some(recorded) = &record.explicit {
        names.resources.extend_from_slice(&recorded.resources);
        names.attributes.extend_from_slice(&recorded.attributes);
    }

    // Only flags, such as `--default-role`, can change the role or the disk of a detected resource.
    let [before, after] = infos.each_ref().map(resources);
    for old in before.iter() {
        let mut same_name = after.iter().filter(|new| new.name == old.name);
        if same_name.any(|new| new.reservations != old.reservations || new.disk != old.disk) {
            names.resources.push(old.name.as_str().to_owned());
        }
    }

    for info in &mut infos {
        info.resources.retain(|resource| names.resources.contains(&resource.name));
        info.attributes.retain(|attribute| names.attributes.contains(&attribute.name));
    }
    infos
}

/// Returns the explicit names for the record that replaces `record`.
///
/// A resource still counts as detected while `--resources` repeats its last detected amount. An
/// operator sets that amount to release reservations that no longer fit, and must be able to remove
/// it afterwards. Any amount in the record of an earlier release may have been detected.
pub(super) fn to_record(record: &AgentIdentity, config: &Config) -> PropertyNames {
    let mut names = config.explicit.clone();
    let Some(info) = &record.info else { return names };
    let [before, after] = [info, &config.info].map(resources);
    let was_explicit =
        |name: &String| record.explicit.iter().any(|recorded| recorded.resources.contains(name));
    names.resources.retain(|name| {
        !OVERRIDABLE.contains(&name.as_str())
            || was_explicit(name)
            || before.scalar(name) != after.scalar(name)
    });
    names
}
