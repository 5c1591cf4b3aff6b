//! Rules that keep an app from taking a name of another owner. An app keeps the names that it
//! already has.
//!
//! A new app must not have the same name below `.mesos` as another app, as `/web-shop` and
//! `/shop/web` do. Within a group, that name must fit into 63 characters, because DNS would cut off
//! the group. It also must not end with a longer group that exists: `/shop/pay-eu` would take the
//! name of `/eu-shop/pay`.

use mezzo_apps_model::{App, Invalid, PathId};
use mezzo_types::dns_label;

use super::Draft;

/// The reason why a task cannot have its DNS name.
#[derive(Debug, thiserror::Error)]
enum DnsNameError {
    #[error(
        "the DNS name of '{name}' would lose the group '{group}': it has {} characters, and the limit is 63; use shorter names",
        .name.len()
    )]
    TooLong { name: String, group: PathId },
    #[error("the DNS name '{label}' belongs to the group '{owner}'; choose another name")]
    Foreign { label: String, owner: PathId },
}

pub(super) fn check(draft: &Draft) -> Result<(), Invalid> {
    let mut errors = Invalid::default();
    for app in draft.apps.values().flatten() {
        // A rollback must be able to bring back a stored app that breaks these rules.
        if !draft.restores.contains_key(&app.id) {
            errors.include(check_dns_names(draft, app));
        }
    }
    errors.into_result()
}

/// The permission for a group covers only the DNS names that end with that group.
fn check_dns_names(draft: &Draft, app: &App) -> Result<(), Invalid> {
    let Some(group) = app.id.top_level_group() else { return Ok(()) };
    let stored = draft.catalog.app(&app.id);
    let name = app.id.discovery_name();
    if stored.is_none() {
        check_dns_name(draft, &name, &group).map_err(|error| Invalid::at("/id", error))?;
    }

    let stored_containers = stored.map_or(&[][..], |stored| &stored.containers);
    for (index, container) in app.containers.iter().enumerate() {
        if stored_containers.iter().all(|stored| stored.name != container.name) {
            check_dns_name(draft, &format!("{}.{name}", container.name), &group)
                .map_err(|error| Invalid::at(format!("/containers({index})/name"), error))?;
        }
    }
    Ok(())
}

/// Checks the name of a task in the top-level `group`.
fn check_dns_name(draft: &Draft, name: &str, group: &PathId) -> Result<(), DnsNameError> {
    let label = dns_label(name);
    if label.len() < name.len() {
        return Err(DnsNameError::TooLong { name: name.to_owned(), group: group.clone() });
    }

    // `/shop/pay-eu` would get the name of `/eu-shop/pay`.
    for (hyphen, _) in label.match_indices('-') {
        if let Ok(other) = label[hyphen + 1..].parse::<PathId>()
            && other.as_str().len() > group.as_str().len()
            && draft.catalog.group(&other).is_some()
        {
            return Err(DnsNameError::Foreign { label, owner: other });
        }
    }
    Ok(())
}
