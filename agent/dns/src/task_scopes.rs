//! The scopes of this agent's tasks on the cluster network.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::task_scope::TaskScope;

/// Finds a task by the source address of its query, which the host lets no task forge. Clones share
/// the table.
#[derive(Debug, Clone, Default)]
pub struct TaskScopes(Arc<RwLock<BTreeMap<IpAddr, Arc<TaskScope>>>>);

impl TaskScopes {
    pub fn insert(&self, address: IpAddr, scope: TaskScope) {
        self.0.write().insert(address, Arc::new(scope));
    }

    pub fn remove(&self, address: IpAddr) {
        self.0.write().remove(&address);
    }

    /// Returns a copy of the table.
    pub fn entries(&self) -> BTreeMap<IpAddr, TaskScope> {
        self.0.read().iter().map(|(address, scope)| (*address, TaskScope::clone(scope))).collect()
    }

    pub(crate) fn get(&self, address: IpAddr) -> Option<Arc<TaskScope>> {
        self.0.read().get(&address).cloned()
    }
}
