//! Responses with a single key.

use serde::Serialize;

/// An object whose only key is the name of the variant, such as `{"apps": […]}`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Envelope<T> {
    App(T),
    Apps(T),
    #[serde(rename = "*")]
    AppsInGroup(T),
    Leader(T),
    Message(T),
    Plugins(T),
    Queue(T),
    Steps(T),
    Task(T),
    Tasks(T),
    Versions(T),
}
