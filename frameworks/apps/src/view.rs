//! The JSON of Marathon 1.10. Strict clients fail on unknown keys, so nothing is added unless a
//! request asks for it.
//!
//! The fields of each type are in the order of the wire. Marathon omits most unset fields; an
//! `Option` without `skip_serializing_if` is written as `null` on purpose.
//!
//! Groups omit `enforceRole` if it is false, and queue entries omit the default `role`, because the
//! Python client fails on these keys. `readinessCheckResults` have no `lastResponse`.

mod app;
mod deployment;
mod envelope;
mod event;
mod group;
mod info;
mod offer;
mod pod;
mod queue;
mod route;
mod statistics;
mod task;
mod traefik;

pub(crate) use self::app::{AppView, Embeds};
pub(crate) use self::deployment::{DeploymentRef, StartedDeployment, deployment, steps};
pub(crate) use self::envelope::Envelope;
pub(crate) use self::event::{Audience, Notification, PodChange, events};
pub(crate) use self::group::GroupTree;
pub(crate) use self::info::Info;
pub(crate) use self::pod::{PodInstanceStatus, PodStatus};
pub(crate) use self::queue::QueueItem;
pub(crate) use self::route::RouteView;
pub(crate) use self::task::{TaskView, tasks_as_text};
pub(crate) use self::traefik::TraefikConfig;
