//! Nested groups.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, Timestamp};
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::{Embeds, app, pod_status};
use crate::api::response::Lazy;
use crate::leader::State;

/// The apps and groups of a response, by their parent.
pub(crate) struct GroupTree<'a> {
    state: &'a State,
    apps: BTreeMap<PathId, Vec<&'a App>>,
    groups: BTreeMap<PathId, BTreeSet<PathId>>,
    embeds: Embeds,
    with_apps: bool,
    with_pods: bool,
    with_groups: bool,
    /// The requested version, or `None` for the current version.
    version: Option<Timestamp>,
}

impl<'a> GroupTree<'a> {
    pub(crate) fn new(state: &'a State, embeds: &[String], version: Option<Timestamp>) -> Self {
        let is_default = embeds.iter().all(|name| name == "mezzo");
        let wants = |part| is_default || embeds.iter().any(|name| name == part);
        Self {
            state,
            apps: BTreeMap::new(),
            groups: BTreeMap::new(),
            embeds: Embeds::NONE.and(embeds),
            with_apps: wants("group.apps"),
            with_pods: wants("group.pods"),
            with_groups: wants("group.groups"),
            version,
        }
    }

    /// Adds an app and its enclosing groups.
    pub(crate) fn add_app(&mut self, app: &'a App) {
        let parent = app.id.parent().unwrap_or_default();
        self.add_group(&parent);
        let is_wanted = if app.is_pod() { self.with_pods } else { self.with_apps };
        if is_wanted {
            self.apps.entry(parent).or_default().push(app);
        }
    }

    /// Adds a group and its enclosing groups.
    pub(crate) fn add_group(&mut self, id: &PathId) {
        if self.with_groups
            && let Some(parent) = id.parent()
            && self.groups.entry(parent.clone()).or_default().insert(id.clone())
        {
            self.add_group(&parent);
        }
    }

    pub(crate) fn group(&'a self, id: &'a PathId) -> impl Serialize {
        Group { tree: self, id }
    }
}

struct Group<'a> {
    tree: &'a GroupTree<'a>,
    id: &'a PathId,
}

impl Serialize for Group<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Group { tree, id } = *self;
        let stored = tree.state.core.catalog().group(id);
        let members = || tree.apps.get(id).into_iter().flatten();
        let pods = members().filter(|member| member.is_pod()).map(|pod| {
            let mut status = pod_status(tree.state, pod);
            if tree.embeds.mezzo {
                status["spec"] = pod.to_pod_json(true);
            }
            status
        });
        let apps = members()
            .filter(|member| !member.is_pod())
            .map(|member| app(tree.state, member, tree.embeds));
        let groups = tree.groups.get(id).into_iter().flatten().map(|id| Group { tree, id });
        let dependencies = stored.into_iter().flat_map(|group| &group.settings.dependencies);
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("id", id)?;
        fields.serialize_entry("apps", &Lazy::new(apps))?;
        fields.serialize_entry("pods", &Lazy::new(pods))?;
        fields.serialize_entry("groups", &Lazy::new(groups))?;
        fields.serialize_entry("dependencies", &Lazy::new(dependencies))?;
        fields.serialize_entry("version", &tree.version.or(stored.map(|group| group.version())))?;
        // The Python client fails on this key, so the default is omitted.
        if stored.is_some_and(|group| group.settings.enforce_role) {
            fields.serialize_entry("enforceRole", &true)?;
        }
        fields.end()
    }
}
