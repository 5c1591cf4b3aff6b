//! `namespaces`: private pid, mount, IPC and UTS namespaces.

use mezzo_agent_container::Namespaces;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};

/// Requests namespaces from the launcher. A pid namespace implies a mount namespace, for its
/// `/proc`.
#[derive(Debug)]
pub struct NamespacesIsolator {
    namespaces: Namespaces,
}

impl NamespacesIsolator {
    pub fn new(namespaces: Namespaces) -> Self {
        NamespacesIsolator {
            namespaces: Namespaces { mount: namespaces.mount || namespaces.pid, ..namespaces },
        }
    }
}

impl Isolator for NamespacesIsolator {
    fn name(&self) -> &'static str {
        "namespaces"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        plan.process.set_namespaces(self.namespaces);
        Ok(())
    }
}
