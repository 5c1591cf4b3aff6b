//! Finds the conditions that need an operator's attention, for `mezzo status`.

use mezzo_types::Now;

use super::Service;
use super::conditions::describe_silence;
use crate::StepState;
use crate::api::NodeState;
use crate::node::Node;

impl Service {
    pub(super) fn problems(&self, now: Now) -> Vec<String> {
        let mut problems = Vec::new();
        if self.is_held() {
            return vec!["it is held after a restore of the masters".to_owned()];
        }
        if self.is_deleted() {
            return problems;
        }

        for plan in self.plans.iter().filter(|plan| plan.has(StepState::Failed)) {
            problems.push(format!("{} has failed", plan.header.name));
        }
        for plan in self.overdue_plans(now) {
            problems.push(format!("{plan} is overdue"));
        }
        if self.writes_to_storage()
            && let Some(retention) = self.doubtful_retention()
        {
            problems.push(format!(
                "its backups do not expire, because a rollback or a restore of the masters may have lowered {retention}; run `mezzo service update {} --set {retention}=VALUE`",
                self.name()
            ));
        }

        for node in self.nodes.values().filter(|node| node.has_failed_to_grow()) {
            problems.push(format!("the volume of {} could not grow", node.name));
        }
        problems.extend(self.nodes.values().filter_map(|node| describe_silence(node, now)));
        for node in self.nodes.values() {
            if let Some(warning) = node.cleanup_warning() {
                problems.push(format!("{}: {warning}", node.name));
            }
        }

        let down = self.nodes.values().filter(|node| self.is_unexpectedly_down(node)).count();
        if down > 0 {
            let verb = if down == 1 { "is" } else { "are" };
            problems.push(format!("{down} of {} nodes {verb} down", self.nodes.len()));
        }
        problems
    }

    /// A node may be down during its own step or before its first start, if nothing is wrong and
    /// other nodes serve.
    pub(super) fn is_unexpectedly_down(&self, node: &Node) -> bool {
        match node.state() {
            NodeState::Ready | NodeState::Stopped | NodeState::Unknown => false,
            NodeState::Lost | NodeState::Unreachable | NodeState::Maintenance => true,
            _ => {
                let is_planned = node.claim.is_some() || node.is_blank();
                let has_trouble = !node.message.is_empty() || node.rejections.summary().is_some();
                !is_planned || has_trouble || !self.nodes.values().any(Node::is_ready)
            }
        }
    }
}
