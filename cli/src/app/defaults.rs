//! Applies the role and the user of the context to names and definitions.
//!
//! The scheduler allows a role only in the top-level group of the same name, so names without a
//! leading slash are relative to that group.

use std::str::FromStr;

use mezzo_apps_model::{AppDefinition, PathId, PathIdError};
use serde_json::Value;

use super::client::Client;
use crate::arguments::Global;
use crate::output::failure::Failure;

/// The fields of a group that list its members.
const MEMBERS: [&str; 3] = ["apps", "pods", "groups"];

/// The id of an app or group as the user typed it.
#[derive(Debug, Clone)]
pub(super) struct RelativeId(String);

impl FromStr for RelativeId {
    type Err = PathIdError;

    fn from_str(text: &str) -> Result<Self, PathIdError> {
        text.parse::<PathId>().map(|_| Self(text.to_owned()))
    }
}

impl RelativeId {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns false for a text such as `shop/`, which an unset variable leaves of an app's name.
    pub(super) fn ends_with_name(&self) -> bool {
        !matches!(self.0.rsplit('/').next(), Some("" | "." | ".."))
    }

    /// Like [`resolve`](Self::resolve), for an existing app or group. The project `shop` of the
    /// role `shop` is `/shop`, so the name means that group unless `/shop/shop` exists.
    pub(super) async fn find(&self, client: &Client) -> Result<PathId, Failure> {
        let id = self.resolve(&client.global)?;
        let group = Defaults::of(&client.global).group();
        if let Ok(absolute) = self.0.parse::<PathId>()
            && absolute != id
            && absolute.is_within(&group)
            && client.project(&id).await?.is_none()
            && client.project(&absolute).await?.is_some()
        {
            return Ok(absolute);
        }
        Ok(id)
    }

    /// Like [`find`](Self::find), for a project that may not exist yet.
    pub(super) async fn find_project(&self, client: &Client) -> Result<PathId, Failure> {
        let id = self.find(client).await?;
        let group = Defaults::of(&client.global).group();
        let is_role = self.0.parse::<PathId>().is_ok_and(|absolute| absolute == group);
        Ok(if is_role && client.project(&id).await?.is_none() { group } else { id })
    }

    pub(super) fn resolve(&self, global: &Global) -> Result<PathId, Failure> {
        Defaults::of(global).group().join(&self.0).map_err(|error| Failure::of(&error))
    }
}

pub(super) struct Defaults<'a> {
    role: Option<&'a str>,
    user: Option<&'a str>,
}

impl<'a> Defaults<'a> {
    pub(super) fn of(global: &'a Global) -> Self {
        Self { role: global.default_role.as_deref(), user: global.default_user.as_deref() }
    }

    /// Completes a new definition from flags.
    pub(super) fn fill_in(&self, definition: &mut AppDefinition) {
        if definition.role.is_none() {
            definition.role = self.role_of(&definition.id).map(str::to_owned);
        }
        if definition.user.is_none() && definition.container.docker.image.is_none() {
            definition.user = self.user.map(str::to_owned);
        }
    }

    /// Completes a user's document: an app, a group, or a list of these. Unknown and invalid parts
    /// stay unchanged, for the scheduler to report.
    pub(super) fn complete(&self, mut definition: Value) -> Value {
        if self.role.is_some() || self.user.is_some() {
            self.complete_member(&mut definition, &self.group());
        }
        definition
    }

    /// Returns the role's group, or the root if the role is not a valid name for a group, such as
    /// `*`.
    pub(super) fn group(&self) -> PathId {
        self.role.and_then(|role| role.parse().ok()).unwrap_or_default()
    }

    /// Returns the context's role if the project is that role's group, or lies in it.
    pub(super) fn role_in(&self, project: &PathId) -> Option<&str> {
        self.role.filter(|role| project.segments().next() == Some(role))
    }

    /// Returns the context's role if the app lies in that role's group.
    fn role_of(&self, id: &PathId) -> Option<&str> {
        if id.top_level_group() == Some(self.group()) { self.role } else { None }
    }

    fn complete_member(&self, member: &mut Value, parent: &PathId) {
        if let Some(items) = member.as_array_mut() {
            for item in items {
                self.complete_member(item, parent);
            }
            return;
        }

        // Responses wrap an app in `app`, and a pod in `spec`.
        let wrapper = if member["spec"]["containers"].is_null() { "app" } else { "spec" };
        if let Some(app) = member.get_mut(wrapper) {
            self.complete_member(app, parent);
            return;
        }

        let id = member.get_mut("id").and_then(|id| make_absolute(id, parent));
        let mut is_group = false;
        for field in MEMBERS {
            if let Some(list) = member.get_mut(field) {
                self.complete_member(list, id.as_ref().unwrap_or(parent));
                is_group = true;
            }
        }

        if !is_group && let Some(id) = id {
            self.complete_app(member, &id, parent);
        }
    }

    fn complete_app(&self, app: &mut Value, id: &PathId, parent: &PathId) {
        for path in app.get_mut("dependencies").and_then(Value::as_array_mut).into_iter().flatten()
        {
            // A path with a leading dot is relative to the app's id, and moves with that id.
            if path.as_str().is_some_and(|path| !path.starts_with('.')) {
                make_absolute(path, parent);
            }
        }

        if app["role"].is_null()
            && let Some(role) = self.role_of(id)
        {
            app["role"] = role.into();
        }
        if app["user"].is_null() && self.user.is_some() && !has_image(app) {
            app["user"] = self.user.into();
        }
    }
}

fn make_absolute(path: &mut Value, group: &PathId) -> Option<PathId> {
    let id = group.join(path.as_str()?).ok()?;
    *path = id.as_str().into();
    Some(id)
}

fn has_image(app: &Value) -> bool {
    match app["containers"].as_array().filter(|containers| !containers.is_empty()) {
        Some(containers) => containers.iter().all(|container| !container["image"].is_null()),
        None => !app["container"]["docker"]["image"].is_null(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn completes_only_relative_names_and_missing_fields() {
        let image = json!({ "docker": { "image": "nginx" } });
        let given = json!([
            { "id": "web", "container": image, "dependencies": ["db", "../x"] },
            { "id": "eu", "apps": [{ "id": "db" }, { "id": "old", "role": "*", "user": "ann" }] },
            { "app": { "id": "/other/web" } },
            { "id": "Invalid" },
            7,
        ]);
        let completed = json!([
            { "id": "/shop/web", "container": image, "dependencies": ["/shop/db", "../x"], "role": "shop" },
            { "id": "/shop/eu", "apps": [
                { "id": "/shop/eu/db", "role": "shop", "user": "nobody" },
                { "id": "/shop/eu/old", "role": "*", "user": "ann" },
            ] },
            { "app": { "id": "/other/web", "user": "nobody" } },
            { "id": "Invalid" },
            7,
        ]);

        assert_eq!(
            Defaults { role: Some("shop"), user: Some("nobody") }.complete(given),
            completed
        );
    }
}
