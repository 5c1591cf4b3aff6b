//! The HTTP requests that the shell sends.

use crate::{Message, TargetId, TemplateError, template};

/// A message or a heartbeat. The URL is a secret, so this type has no `Debug`.
pub struct WebhookRequest {
    pub ticket: Ticket,
    pub url: String,
    /// `None` for a heartbeat, which the shell sends only if a leading master answers.
    pub message: Option<Message>,
    pub(crate) template: Option<String>,
}

/// Connects an outcome with its request.
#[derive(Clone, Debug)]
pub struct Ticket {
    pub target: TargetId,
    /// Tells a target from an earlier target with the same name.
    pub(crate) generation: u64,
    pub(crate) purpose: RequestPurpose,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestPurpose {
    News,
    Heartbeat,
    Test,
}

impl WebhookRequest {
    /// Returns the JSON to post. Call this outside the leader's loop, because it runs the template.
    ///
    /// # Errors
    /// The template fails for this message.
    pub fn body(&self) -> Result<Option<Vec<u8>>, TemplateError> {
        let Some(message) = &self.message else { return Ok(None) };
        Ok(Some(match &self.template {
            Some(source) => template::render(source, message)?,
            None => serde_json::to_vec(message).expect("a message contains no maps"),
        }))
    }
}
