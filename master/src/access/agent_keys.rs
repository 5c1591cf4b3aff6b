//! Signing keys that the leading master shares with connected agents.
//!
//! The leader issues tokens with which clients call an agent, and signs them with that agent's key.
//! Each registration gets a new key. Another machine that registers under the agent's id therefore
//! cannot learn a key that the real agent accepts.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_access::AgentKey;
use mezzo_proto::internal::v1::Registered;
use parking_lot::Mutex;
use uuid::Uuid;

/// Keys by agent id. Cheap to clone; the lock is held for one look-up only.
#[derive(Debug, Clone, Default)]
pub(crate) struct AgentKeys {
    connected: Arc<Mutex<HashMap<String, AgentKey>>>,
}

impl AgentKeys {
    /// Generates a new token signing key for the agent, and puts it into the `Registered` message.
    /// The master signs tokens for that agent with the key until the returned guard is dropped.
    pub(crate) fn share(&self, registered: &mut Registered) -> Option<SharedKey> {
        // Use two random UUIDs as the secret. Each has 122 random bits.
        let secret = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
        let agent_id = registered.agent_id.clone();
        let key = AgentKey::new(agent_id.as_str(), &secret)?;
        registered.token_key = secret.into();
        self.connected.lock().insert(agent_id.clone(), key.clone());
        Some(SharedKey { keys: self.clone(), agent_id, key })
    }

    /// Issues a token for `principal`. Returns `None` if the agent is not connected.
    pub(crate) fn issue(&self, agent_id: &str, principal: &str) -> Option<String> {
        Some(self.get(agent_id)?.issue(principal))
    }

    pub(crate) fn get(&self, agent_id: &str) -> Option<AgentKey> {
        self.connected.lock().get(agent_id).cloned()
    }
}

/// Guard that removes an agent's key when dropped.
#[derive(Debug)]
pub(crate) struct SharedKey {
    keys: AgentKeys,
    agent_id: String,
    key: AgentKey,
}

impl Drop for SharedKey {
    fn drop(&mut self) {
        let mut connected = self.keys.connected.lock();
        // Remove only this guard's key: the agent may have reregistered over another connection and
        // got a new key.
        if connected.get(&self.agent_id) == Some(&self.key) {
            connected.remove(&self.agent_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_registration_has_a_key_until_its_connection_ends() {
        let keys = AgentKeys::default();
        let register = || {
            let mut registered = Registered { agent_id: "a".to_owned(), ..Registered::default() };
            let shared = keys.share(&mut registered).expect("a key");
            (registered.token_key, shared)
        };
        assert_eq!(keys.issue("a", "ops"), None);

        let (first_secret, first) = register();
        let (second_secret, second) = register();
        assert_ne!(first_secret, second_secret);

        drop(first);
        assert!(keys.issue("a", "ops").is_some(), "the second connection should still be open");
        assert_eq!(keys.issue("b", "ops"), None);

        drop(second);
        assert_eq!(keys.issue("a", "ops"), None);
    }
}
