//! Carries out the phases `add` and `remove`, with which a package scales its service.

use super::Service;
use crate::Error;
use crate::api::{NewNodes, NodeState};
use crate::context::Context;
use crate::node::Node;

impl Service {
    pub(super) fn scale_up(&mut self, kind: String, cx: &Context) -> Result<(), Error> {
        let mut grown = self.clone();
        grown.add_nodes(&NewNodes { r#type: kind, ..NewNodes::default() })?;
        cx.ledger.check_record(&grown)?;
        cx.ledger.check_shares(&grown, &[])?;
        grown.session.needs_plan = true;
        *self = grown;
        Ok(())
    }

    /// Removes the node `name`, unless a change or a fault may have distorted the package's
    /// measurements.
    pub(super) fn scale_down(&mut self, name: &str) -> Result<(), Error> {
        let is_steady = |node: &Node| node.state() == NodeState::Ready && !node.is_leaving;
        if self.session.is_changing || !self.nodes.values().all(is_steady) {
            return Ok(());
        }

        let mut shrunk = self.clone();
        if let Some(node) = shrunk.nodes.get_mut(name) {
            node.is_leaving = true;
        }
        shrunk.redefine(&shrunk.counts()?)?;
        shrunk.session.needs_plan = true;
        *self = shrunk;
        Ok(())
    }
}
