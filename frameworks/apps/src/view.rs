//! The JSON of Marathon 1.10. Strict clients fail on unknown keys, so nothing is added unless a
//! request asks for it.

mod app;
mod deployment;
mod event;
mod group;
mod pod;
mod queue;
mod route;
mod task;
mod traefik;

use serde_json::Value;

pub(crate) use self::app::{Embeds, app};
pub(crate) use self::deployment::{deployment, steps};
pub(crate) use self::event::{Audience, Notification, events};
pub(crate) use self::group::GroupTree;
pub(crate) use self::pod::{pod_instance, pod_status};
pub(crate) use self::queue::queue_entry;
pub(crate) use self::route::RouteView;
pub(crate) use self::task::{task, tasks_as_text};
pub(crate) use self::traefik::traefik;

/// Removes the unset fields of an object, which Marathon omits.
fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
