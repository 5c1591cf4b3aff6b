//! The app scheduler's entries in its journal. They name no values, because viewers and webhooks
//! receive them.

pub(crate) mod changes;
pub(crate) mod commands;
pub(crate) mod failures;
pub(crate) mod operations;

pub(crate) use mezzo_apps_model::subject_of;
