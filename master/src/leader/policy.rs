//! Connects the allocation policy plugin to the leader loop. The loop never waits for the plugin,
//! and receives only validated policies.

use mezzo_master_allocator::{Policy, PolicyError};
use mezzo_master_core::{Answer, Input};
use mezzo_plugins::PolicyTarget;
use mezzo_proto::plugin::v1::{AllocationPolicy, Usage};
use tokio::task::spawn_blocking;

use super::handle::Handle;

/// Checks a policy by the rules of the master.
///
/// # Errors
/// The master would ignore the policy.
pub fn validate_policy(policy: AllocationPolicy) -> Result<(), PolicyError> {
    Policy::from_proto(policy).map(drop)
}

impl PolicyTarget for Handle {
    type Error = PolicyError;

    async fn usage(&self) -> Option<Usage> {
        match self.request(|request| Input::Usage { request }).await {
            Ok(Ok(Answer::Usage(usage))) => Some(usage.to_proto()),
            _ => None,
        }
    }

    async fn apply(&self, policy: AllocationPolicy) -> Result<(), PolicyError> {
        let Ok(parsed) = spawn_blocking(|| Policy::from_proto(policy)).await else { return Ok(()) };
        let policy = Box::new(parsed?);
        // Wait for the answer, so that policies cannot pile up in the inbox. If the loop has ended,
        // the next leader gets its own policy.
        let _ = self.request(|request| Input::Policy { request, policy }).await;
        Ok(())
    }
}
