//! Nested groups.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_access::Caller;
use mezzo_apps_model::{App, PathId, Timestamp};
use serde::{Serialize, Serializer};

use super::{AppView, Embeds, PodStatus};
use crate::json::Lazy;
use crate::leader::State;

/// The apps and groups of a response, by their parent.
pub(crate) struct GroupTree<'a> {
    state: &'a State,
    caller: &'a Caller,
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
    pub(crate) fn new(
        state: &'a State,
        caller: &'a Caller,
        embeds: &[String],
        version: Option<Timestamp>,
    ) -> Self {
        let is_default = embeds.iter().all(|name| name == "mezzo");
        let wants = |part| is_default || embeds.iter().any(|name| name == part);
        Self {
            state,
            caller,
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
        GroupNode { tree: self, id }
    }
}

/// A node of the tree. Its members are built only while they are written.
struct GroupNode<'a> {
    tree: &'a GroupTree<'a>,
    id: &'a PathId,
}

impl Serialize for GroupNode<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let GroupNode { tree, id } = *self;
        let GroupTree { state, caller, embeds, .. } = *tree;

        let members = || tree.apps.get(id).into_iter().flatten();
        let apps = members().filter(|member| !member.is_pod());
        let pods = members().filter(|member| member.is_pod());
        let groups = tree.groups.get(id).into_iter().flatten();
        let stored = state.core.catalog().group(id);

        let view = GroupView {
            id,
            apps: Lazy::new(apps.map(|app| AppView::new(state, caller, app, embeds))),
            pods: Lazy::new(pods.map(|pod| PodStatus::new(state, caller, pod, embeds))),
            groups: Lazy::new(groups.map(|id| GroupNode { tree, id })),
            dependencies: stored.iter().flat_map(|group| &group.settings.dependencies).collect(),
            version: tree.version.or(stored.map(|group| group.version())),
            enforce_role: stored.is_some_and(|group| group.settings.enforce_role),
        };
        view.serialize(serializer)
    }
}

/// The JSON of a [`GroupNode`]. The type parameters are [`Lazy`] lists.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupView<'a, Apps, Pods, Groups> {
    id: &'a PathId,
    apps: Apps,
    pods: Pods,
    groups: Groups,
    dependencies: Vec<&'a PathId>,
    version: Option<Timestamp>,
    /// The Python client fails on this key, so the default is omitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    enforce_role: bool,
}
