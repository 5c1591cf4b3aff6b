//! Turns a change into a [`Plan`](crate::Plan): validates the new definitions, chooses their
//! images, orders the apps, and lists the harms.

mod aliases;
mod built_images;
mod draft;
mod harms;
mod images;
mod inputs;
mod lost_access;
mod migration;
mod mount_error;
mod mounts;
mod order;
mod ownership;
mod project_return;
mod release;
mod removal;
mod validation;
mod volume_effects;

pub(crate) use draft::Draft;
pub(crate) use harms::{Harms, only_restarts};
pub(crate) use images::ImageChoice;
pub(crate) use lost_access::{LostAccess, separations};
use mount_error::MountError;
pub(crate) use mounts::ProjectMounts;
pub(crate) use order::add_conditions;
pub(crate) use project_return::ProjectReturn;
pub(crate) use volume_effects::VolumeEffects;
