//! The numbers of the ports that are `same`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Ports, WantedPorts};
use crate::Package;

/// The shared ports by node type. A number stays while an update gives its port another value, so
/// that a rollback returns to that number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct SharedPorts(BTreeMap<String, Ports>);

impl SharedPorts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, kind: &str, name: &str) -> Option<u16> {
        self.0.get(kind)?.get(name).copied()
    }

    /// Takes the numbers of the shared ports in `wanted` from the `ports` of a node.
    pub fn set(&mut self, kind: &str, wanted: &WantedPorts, ports: &Ports) {
        for (name, number) in ports {
            if wanted.get(name).is_some_and(|port| port.is_shared()) {
                self.0.entry(kind.to_owned()).or_default().insert(name.clone(), *number);
            }
        }
    }

    /// Like [`set`](Self::set), but changes no number that was chosen before.
    pub fn complete(&mut self, kind: &str, wanted: &WantedPorts, ports: &Ports) {
        let mut missing = ports.clone();
        missing.retain(|name, _| self.get(kind, name).is_none());
        self.set(kind, wanted, &missing);
    }

    /// Forgets the ports that the package lacks.
    pub fn prune(&mut self, package: &Package) {
        self.0.retain(|kind, ports| {
            let declared = package.spec.nodes.get(kind).map(|kind| &kind.ports);
            ports.retain(|name, _| declared.is_some_and(|declared| declared.contains_key(name)));
            !ports.is_empty()
        });
    }
}
