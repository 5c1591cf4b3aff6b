//! `namespaces`: own process numbers, mounts, System V objects and host name.

use mezzo_agent_container::Namespaces;

use super::{BoxError, Demand, Isolator, Plan};

/// Asks the launcher for namespaces. The mount namespace comes with the pid one in any case: `/proc` has to match it.
#[derive(Debug)]
pub struct NamespacesIsolator {
    set: Namespaces,
}

impl NamespacesIsolator {
    pub fn new(set: Namespaces) -> Self {
        NamespacesIsolator { set: Namespaces { mount: set.mount || set.pid, ..set } }
    }
}

impl Isolator for NamespacesIsolator {
    fn name(&self) -> &'static str {
        "namespaces"
    }

    fn prepare(&self, _demand: &Demand, plan: &mut Plan) -> Result<(), BoxError> {
        plan.process.set_namespaces(self.set);
        Ok(())
    }
}
