//! Requests that contain groups or several apps.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{
    Merge, Parser, ParserFindings, Paths, json, member_id, pod_notation, requested_version,
    resolve_dependencies,
};
use crate::api::ApplyMode;
use crate::defaults::DefaultSet;
use crate::{App, Invalid, PathId, Timestamp};

/// Maximum number of apps and groups in a request. An app takes a hundred times the memory of its
/// shortest JSON.
const MEMBERS_MAX: usize = 20_000;

/// The body of `POST` or `PUT /v2/groups`.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupUpdate {
    /// Return to an earlier version.
    Rollback(Timestamp),
    /// Multiply the instances of all apps by a factor.
    Scale(f64),
    Define(Definitions),
}

/// The groups and apps of a request, with absolute and distinct ids.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definitions {
    /// Each group precedes its subgroups.
    pub groups: Vec<GroupDefinition>,
    pub apps: Vec<App>,
    /// Apps to remove. Their volumes are kept.
    pub removed: BTreeSet<PathId>,
}

/// The settings of a group, without its members. `None` keeps the stored value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupDefinition {
    pub id: PathId,
    pub dependencies: Option<BTreeSet<PathId>>,
    /// True if new apps of this top-level group must have the group's name as their role.
    pub enforce_role: Option<bool>,
    /// True to remove the group's apps that the request does not list. As in Marathon, pods stay.
    pub replaces_apps: bool,
    /// True to remove the subgroups that the request does not list.
    pub replaces_groups: bool,
}

/// The fields of a group. Its members are only checked to be lists here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outline {
    enforce_role: Option<bool>,
    apps: Option<Vec<IgnoredAny>>,
    groups: Option<Vec<IgnoredAny>>,
    pods: Option<Vec<IgnoredAny>>,
}

impl Parser<'_> {
    /// Reads the body of a request to the group `base`. Lists of members replace the stored
    /// members.
    pub fn group(&self, base: &PathId, body: Value) -> Result<GroupUpdate, Invalid> {
        if let Some(version) = requested_version(&body)? {
            return Ok(GroupUpdate::Rollback(version));
        }

        match json::read_sole_field::<f64>(&body, "scaleBy")? {
            Some(factor) if factor < 0.0 => Err(Invalid::at("/scaleBy", "must be at least 0")),
            Some(factor) => Ok(GroupUpdate::Scale(factor)),
            None => {
                let mut collector = Collector::new(self, Merge::Nothing);
                collector.outermost_group(base, body)?;
                Ok(GroupUpdate::Define(collector.definitions))
            }
        }
    }

    /// Reads the definition of an [`Apply`](crate::api::Apply), which may be any response of
    /// `GET /v2/groups` or `GET /v2/apps`. Nothing is removed. Apps that start or restart get the
    /// defaults for an automatic rollback.
    pub fn apply(&self, definition: Value, mode: ApplyMode) -> Result<Definitions, Invalid> {
        let merge = if mode == ApplyMode::Update { Merge::Patch } else { Merge::Nothing };
        let mut collector = Collector::new(self, merge);
        // Marathon has no merge patches. The mode implies the defaults, so that a client need not
        // name them to a scheduler of Mezzo 0.3.
        if mode == ApplyMode::Update {
            collector.parser.defaults = DefaultSet::Mezzo;
        }

        match definition {
            Value::Array(_) => {
                each("/", definition, |item| collector.app_or_group(item)).into_result()?;
            }
            _ => collector.app_or_group(definition)?,
        }

        let Definitions { mut groups, mut apps, removed } = collector.definitions;
        groups.retain(|group| !group.id.is_root());
        for group in &mut groups {
            group.replaces_apps = false;
            group.replaces_groups = false;
        }

        for app in apps.iter_mut().filter(|app| app.mezzo.job.is_none()) {
            let is_untouched = |old: &App| app.same_release(old) && app.mezzo == old.mezzo;
            if !self.stored.app(&app.id).is_some_and(is_untouched) {
                app.mezzo.default_to_rollback();
            }
        }

        Ok(Definitions { groups, apps, removed })
    }
}

/// Flattens a tree of groups.
struct Collector<'a> {
    parser: Parser<'a>,
    merge: Merge,
    ids: BTreeSet<PathId>,
    definitions: Definitions,
}

impl<'a> Collector<'a> {
    fn new(parser: &Parser<'a>, merge: Merge) -> Collector<'a> {
        Collector {
            parser: parser.clone(),
            merge,
            ids: BTreeSet::new(),
            definitions: Definitions::default(),
        }
    }

    fn app_or_group(&mut self, mut body: Value) -> Result<(), Invalid> {
        let root = PathId::root();
        if let Some(app) = body.get_mut("app") {
            self.app(&root, app.take()).map_err(|error| error.below("/app"))
        } else if body.get("apps").or(body.get("pods")).or(body.get("groups")).is_some() {
            self.outermost_group(&root, body)
        } else {
            self.app(&root, body)
        }
    }

    fn app(&mut self, group: &PathId, mut body: Value) -> Result<(), Invalid> {
        if pod_notation::is_status(&body) {
            return self.app(group, body["spec"].take()).map_err(|error| error.below("/spec"));
        }
        let app = self.parser.app(group, None, body, self.merge)?;
        self.claim(&app.id)?;
        self.definitions.apps.push(app);
        Ok(())
    }

    /// Reads a group whose id may be missing, or repeat the id from the URL.
    fn outermost_group(&mut self, base: &PathId, body: Value) -> Result<(), Invalid> {
        match json::read_object::<Paths>(&body)?.id {
            Some(id) if id.parse().as_ref() != Ok(base) => self.subgroup(base, body),
            _ => self.group(base, body),
        }
    }

    fn subgroup(&mut self, parent: &PathId, body: Value) -> Result<(), Invalid> {
        let id = member_id(parent, &body)?;
        self.claim(&id)?;
        self.group(&id, body)
    }

    fn group(&mut self, id: &PathId, mut body: Value) -> Result<(), Invalid> {
        let mut findings = ParserFindings::default();
        let Outline { enforce_role, apps, groups, pods } = findings.read(&mut body)?;
        let paths =
            findings.take(json::read_object::<Paths>(&body)).and_then(|paths| paths.dependencies);

        if let Some(enforce) = enforce_role {
            self.parser.enforce_role.insert(id.clone(), enforce);
        }
        self.definitions.groups.push(GroupDefinition {
            id: id.clone(),
            dependencies: paths
                .and_then(|paths| findings.take(resolve_dependencies(&paths, |_| id))),
            enforce_role,
            replaces_apps: apps.is_some(),
            replaces_groups: groups.is_some(),
        });

        let mut errors = Invalid::default();
        errors.include(findings.into_result());
        errors.append(each("/apps", body["apps"].take(), |app| self.app(id, app)));
        errors.append(each("/groups", body["groups"].take(), |group| self.subgroup(id, group)));
        let is_allowed = enforce_role != Some(true) || id.segments().count() == 1;
        errors.require(is_allowed, "/enforceRole", "is allowed only in top-level groups");
        if pods.is_some() {
            errors.append(each("/pods", body["pods"].take(), |pod| self.app(id, pod)));
        }
        errors.into_result()
    }

    fn claim(&mut self, id: &PathId) -> Result<(), Invalid> {
        if self.ids.len() == MEMBERS_MAX {
            Err(Invalid::at(
                "/",
                format!("a request may have at most {MEMBERS_MAX} apps and groups"),
            ))
        } else if self.ids.insert(id.clone()) {
            Ok(())
        } else {
            Err(Invalid::at("/id", format!("'{id}' is defined twice")))
        }
    }
}

/// Reads the items of a list, and returns the errors of all items, so that a large file needs only
/// one correction.
fn each(path: &str, list: Value, mut read: impl FnMut(Value) -> Result<(), Invalid>) -> Invalid {
    let mut errors = Invalid::default();
    if let Value::Array(items) = list {
        errors.each(path, items, |item, errors| errors.include(read(item)));
    }
    errors
}
