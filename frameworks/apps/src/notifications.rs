//! The I/O around `mezzo-apps-notifications`.
//!
//! | Module | Contents |
//! |---|---|
//! | `sender` | storage and the start of requests, in the leader's loop |
//! | `webhook` | the check of a URL's addresses, and one HTTP request |

mod sender;
mod webhook;

pub(crate) use self::sender::Sender;
pub(crate) use self::webhook::{Webhook, WebhookError, send};
