//! Routes and aliases as one type.

use mezzo_apps_model::{App, PathId, Route};
use serde::{Deserialize, Serialize};

use crate::Claim;

/// A way for clients to reach an app.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Address {
    Route(Route),
    Alias { group: PathId, name: String },
}

impl Address {
    pub fn aliases_of(app: &App) -> impl Iterator<Item = Address> {
        app.mezzo.aliases.iter().map(|name| Address::Alias {
            group: app.id.parent().unwrap_or_default(),
            name: name.clone(),
        })
    }

    /// Returns the entries of `mezzo.routes` and `mezzo.aliases` that `app` has and `other` lacks.
    pub fn only_in(app: Option<&App>, other: Option<&App>) -> Vec<Address> {
        let [mut own, others] = [app, other].map(|app| app.map(Address::of).unwrap_or_default());
        own.retain(|address| !address.is_in(&others));
        own
    }

    fn of(app: &App) -> Vec<Address> {
        let routes = app.mezzo.routes.iter().cloned().map(Address::Route);
        routes.chain(Address::aliases_of(app)).collect()
    }

    pub fn add_to(&self, app: &mut App) {
        match self {
            _ if self.is_in(&Address::of(app)) => {}
            Address::Route(route) => app.mezzo.routes.push(route.clone()),
            Address::Alias { name, .. } => _ = app.mezzo.aliases.insert(name.clone()),
        }
    }

    pub fn remove_from(&self, app: &mut App) {
        match self {
            _ if !self.is_in(&Address::of(app)) => {}
            Address::Route(route) => app.mezzo.routes.retain(|other| other.key() != route.key()),
            Address::Alias { name, .. } => _ = app.mezzo.aliases.remove(name),
        }
    }

    /// Returns whether both addresses get the same requests.
    fn is_same(&self, other: &Address) -> bool {
        match (self, other) {
            (Address::Route(left), Address::Route(right)) => left.key() == right.key(),
            _ => self == other,
        }
    }

    pub fn is_in(&self, addresses: &[Address]) -> bool {
        addresses.iter().any(|other| self.is_same(other))
    }

    pub fn route(&self) -> Option<&Route> {
        if let Address::Route(route) = self { Some(route) } else { None }
    }

    /// Returns the name that the address shares with the addresses whose requests it could take.
    pub fn name(&self) -> String {
        match self {
            Address::Route(route) => Claim::of(route).to_string(),
            Address::Alias { group, name } => format!("{group}/{name}"),
        }
    }
}
