//! Encrypts the values that a framework marks in its state, before they reach the leader loop.

use bytes::Bytes;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::state::call::Call as Kind;
use mezzo_proto::v1::state::{Call, Response};

use crate::{KeyError, Secrets};

/// The encryption for one call of the state API.
#[derive(Debug)]
pub struct StateValues<'a> {
    secrets: &'a Secrets,
    principal: &'a str,
    namespace: String,
    includes_unreadable: bool,
}

impl<'a> StateValues<'a> {
    /// Prepares for a `call` of the authenticated `principal`.
    pub fn new(secrets: &'a Secrets, principal: Option<&'a str>, call: &Call) -> Self {
        Self {
            secrets,
            principal: principal.unwrap_or_default(),
            namespace: call.namespace.clone(),
            includes_unreadable: matches!(
                &call.call,
                Some(Kind::List(list)) if list.include_unreadable
            ),
        }
    }

    /// Encrypts the marked values of a write. Removes the marks if the cluster never had a key.
    ///
    /// # Errors
    /// The leader lacks the cluster's key, or no longer leads.
    pub async fn encrypt(&self, call: &mut Call) -> Result<(), Refusal> {
        let Some(Kind::Write(write)) = &mut call.call else { return Ok(()) };
        for change in write.changes.iter_mut().filter(|change| change.encrypt) {
            let Some(value) = &mut change.value else { continue };
            if let Err(KeyError::NotConfigured) = self.secrets.check_key() {
                change.encrypt = false;
                continue;
            }

            self.secrets.prepare_key().await?;
            *value = self.secrets.contents().keyring.seal(&self.context(&change.key), value)?;
            // A write can have many thousand values.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Decrypts the entries of the response.
    ///
    /// # Errors
    /// The leader lacks the key of an entry, and the call did not ask for unreadable entries.
    pub fn decrypt(&self, response: &mut Response) -> Result<(), Refusal> {
        for entry in response.entries.iter_mut().filter(|entry| entry.encrypted) {
            let opened =
                self.secrets.contents().keyring.open(&self.context(&entry.key), &entry.value);
            match opened {
                Ok(value) => entry.value = value,
                Err(error) if self.includes_unreadable => {
                    entry.value = Bytes::new();
                    entry.unreadable = Some(error.to_string());
                }
                Err(error) => {
                    let context = format!("could not decrypt the value of '{}'", entry.key);
                    return Err(Refusal::from(error).context(context));
                }
            }
        }
        Ok(())
    }

    fn context<'b>(&'b self, key: &'b str) -> [&'b str; 4] {
        ["state", self.principal, &self.namespace, key]
    }
}
