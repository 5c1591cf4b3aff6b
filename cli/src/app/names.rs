//! The names of apps and jobs, for completion and for suggestions.

use std::any::TypeId;

use mezzo_apps_model::PathId;

use super::client::{Client, SchedulerFlag};
use super::defaults::{Defaults, RelativeId};
use crate::arguments::Global;
use crate::output::failure::Failure;

/// Maximum number of names in a suggestion, which keeps it on one line.
const SUGGESTED_MAX: usize = 3;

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

/// Returns a hint with the apps and jobs that the unknown `word` resembles, if there are any.
pub(crate) async fn suggest_name(global: &Global, word: &str) -> Option<String> {
    let client = Client::for_apps(global, SchedulerFlag::from_environment()).await.ok()?;
    let statuses = client.statuses(&PathId::root()).await.ok()?;
    let ids = Vec::from_iter(statuses.into_iter().map(|status| status.app.id));

    let similar = similar(&ids, word);
    (!similar.is_empty()).then(|| format!("did you mean {}?", similar.join(" or ")))
}

/// Returns the ids that are closest to the last name in `word`. An app's own name counts before the
/// name of its project.
fn similar<'a>(ids: &'a [PathId], word: &str) -> Vec<&'a str> {
    let name = word.rsplit('/').next().unwrap_or(word).to_lowercase();
    let name = match name.rsplit_once('.') {
        Some((app, index)) if index.parse::<u32>().is_ok() => app,
        _ => name.as_str(),
    };
    let typos_max = (name.len() / 3).max(1);

    let rank = |id: &PathId| {
        let own_and_project = id.segments().rev().take(2).enumerate();
        let ranks = own_and_project.map(|(level, it)| (strsim::osa_distance(name, it), level));
        ranks.min().filter(|(typos, _)| *typos <= typos_max)
    };
    let Some(best) = ids.iter().filter_map(rank).min() else { return Vec::new() };
    let closest = ids.iter().filter(|id| rank(id) == Some(best) && id.as_str() != word);
    closest.map(PathId::as_str).take(SUGGESTED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_apps_for_typos_and_incomplete_names() {
        let ids = ["/acme/notes/db", "/acme/notes/web", "/acme/worker"];
        let ids = ids.map(|id| id.parse::<PathId>().unwrap());

        for word in ["/acme/web", "notes/wbe", "note/web", "webb.1", "Web"] {
            assert_eq!(similar(&ids, word), ["/acme/notes/web"], "{word}");
        }
        assert_eq!(similar(&ids, "note"), ["/acme/notes/db", "/acme/notes/web"]);
        assert!(similar(&ids, "cache").is_empty());
    }
}
