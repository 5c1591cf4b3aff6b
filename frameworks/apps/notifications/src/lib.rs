//! Notifications by webhook, as a state machine without I/O. `docs/apps/observe.md`
//! describes the behaviour.
//!
//! In each round, the shell passes the outcomes of requests to the [`Notifier`], and calls
//! [`advance`](Notifier::advance) with the stored journal. It then stores the changed
//! [`TargetRecords`], and sends the new [`WebhookRequest`]s.
//!
//! | Module | Contents |
//! |---|---|
//! | `api`, `error` | the JSON of `/mezzo/v1/notifications`, and refusals |
//! | `notifier` | all targets, and their limits |
//! | `target`, `target_id` | the settings, the heartbeat and the name of one target |
//! | `outbox` | a target's cursor, its pending message, and the time of the next attempt |
//! | `message`, `template` | the body of a request |
//! | `request` | work for the shell |
//! | `networks` | the addresses that requests may reach |
//! | `records` | the layout in the masters' key-value store |

pub mod api;
mod error;
mod message;
mod networks;
mod notifier;
mod outbox;
mod records;
mod request;
mod target;
mod target_id;
mod template;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod typescript;

pub use error::TargetError;
pub use message::Message;
pub use networks::AllowedNetworks;
pub use notifier::Notifier;
pub use records::{RECORD_PREFIX, TargetRecords};
pub use request::{Ticket, WebhookRequest};
pub use target::{DeliveryRound, Rights, TargetSecrets};
pub use target_id::TargetId;
pub use template::{TemplateError, render};
