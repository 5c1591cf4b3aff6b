//! The names of apps and jobs, for completion.

use std::any::TypeId;

use mezzo_apps_model::PathId;

use super::client::{Client, SchedulerFlag};
use super::defaults::{Defaults, RelativeId};
use crate::arguments::Global;
use crate::output::failure::Failure;

/// Returns whether the value of `argument` is the name of an app, a job or a group.
pub(crate) fn takes_name(argument: &clap::Arg) -> bool {
    argument.get_value_parser().type_id() == TypeId::of::<RelativeId>()
}

/// Returns the path of each app and job, and its short name if it has one in this context.
pub(crate) async fn names(global: &Global) -> Result<Vec<String>, Failure> {
    let client = Client::for_apps(global, SchedulerFlag::from_environment()).await?;
    let statuses = client.statuses(&PathId::root()).await?;
    let home = format!("{}/", Defaults::of(global).group().as_str().trim_end_matches('/'));

    let paths = Vec::from_iter(statuses.iter().map(|status| status.app.id.to_string()));
    let short_names = paths.iter().filter_map(|path| path.strip_prefix(&home));
    Ok(short_names.map(str::to_owned).chain(paths.iter().cloned()).collect())
}
