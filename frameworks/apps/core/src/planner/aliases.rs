//! Keeps the short DNS names of a group distinct.

use std::collections::BTreeMap;

use mezzo_apps_model::{AppNames, Invalid};

use super::Draft;

/// Checks that each alias is a valid label, and is neither the name nor an alias of another app of
/// its group.
pub(super) fn check(draft: &Draft, framework: &str) -> Result<(), Invalid> {
    let mut errors = Invalid::default();
    let mut claimed = BTreeMap::new();
    for app in draft.apps.values().flatten() {
        let id = &app.id;
        let group = id.parent().unwrap_or_default();
        let stored_holder = |label: &str| {
            let holders = draft.catalog.claims().apps_with_alias(label);
            let mut unchanged = holders.filter(|holder| !draft.apps.contains_key(*holder));
            unchanged.find(|holder| holder.parent() == id.parent()).cloned()
        };

        let own = id.segments().next_back().unwrap_or_default().replace('.', "_");
        if let Some(holder) = stored_holder(&own) {
            errors.add("/id", format!("'{own}' is an alias of '{holder}'; rename '{id}'"));
        }

        for alias in &app.mezzo.aliases {
            let namesake = group.join(&alias.replace('_', ".")).ok();
            let holder = (claimed.insert((group.clone(), alias), id.clone()))
                .or_else(|| stored_holder(alias))
                .or(namesake.filter(|namesake| draft.app(namesake).is_some()));
            let name = AppNames::new(id, framework).and_then(|names| names.of_alias(alias));
            let rule = match (name, holder) {
                (None, _) => "must be up to 63 lowercase letters, digits, '-' and '_'".to_owned(),
                (_, Some(holder)) => format!("is already a name of '{holder}'"),
                (_, None) => continue,
            };
            errors.add("/mezzo/aliases", format!("the alias '{alias}' of '{id}' {rule}"));
        }
    }
    errors.into_result()
}
