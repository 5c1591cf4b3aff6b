//! Turns requests into complete and valid definitions.

mod backup_notation;
mod defaults;
mod findings;
mod group;
mod ignored;
mod json;
mod old_notation;
mod pod_notation;
mod route_urls;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::UNRESERVED_ROLE;
use serde::Deserialize;
use serde_json::Value;

use self::findings::ParserFindings;
pub use self::group::{Definitions, GroupDefinition, GroupUpdate};
pub use self::ignored::{ignored_settings, similar_key};
use self::old_notation::OldNotation;
use crate::defaults::{DefaultSet, Omissions};
use crate::free_text::check_nothing_hidden;
use crate::{App, Invalid, PathId, Timestamp, apply_merge_patch};

/// Maximum size of an app's JSON. The masters store each version, and each task repeats most of the
/// definition.
const APP_BYTES_MAX: usize = 256 << 10;
/// Maximum number of dependencies of an app or group. A plan visits those of a group once for each
/// of its apps.
const DEPENDENCIES_MAX: usize = 256;

const MANUAL_SCALING_RULE: &str = "can only be set to 0 while the app is autoscaled; change the bounds with \
    `mezzo app update --autoscale MIN-MAX`, or fix the number with `--autoscale off --instances N`";

/// The scheduler's flags that affect definitions.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Role of an app that names no role.
    pub default_role: String,
    /// Network of an app that has the mode `container` without a name; `None` for the cluster
    /// network.
    pub default_network_name: Option<String>,
    /// Value of `enforceRole` for a new top-level group.
    pub new_group_enforce_role: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            default_role: UNRESERVED_ROLE.to_owned(),
            default_network_name: None,
            new_group_enforce_role: false,
        }
    }
}

/// The definitions that a request builds on.
pub trait Stored {
    /// Returns the current definition of an app.
    fn app(&self, id: &PathId) -> Option<&App>;

    /// Returns `enforceRole` of a top-level group, or `None` if the group does not exist.
    fn enforces_role(&self, group: &PathId) -> Option<bool>;

    /// Returns an app's number of instances, if autoscaling chooses it.
    fn autoscaled_count(&self, _: &PathId) -> Option<u32> {
        None
    }
}

/// At most one app, and no groups.
impl Stored for Option<App> {
    fn app(&self, id: &PathId) -> Option<&App> {
        self.as_ref().filter(|app| app.id == *id)
    }

    fn enforces_role(&self, _: &PathId) -> Option<bool> {
        None
    }
}

/// Reads the body of a request. The resulting apps lack only their version and new service ports.
#[derive(Clone)]
pub struct Parser<'a> {
    settings: &'a Settings,
    stored: &'a dyn Stored,
    /// Values of `enforceRole` that the request itself sets.
    enforce_role: BTreeMap<PathId, bool>,
    defaults: DefaultSet,
}

/// The relation between the fields of a request and the stored app.
#[derive(Clone, Copy)]
enum Merge {
    /// Missing fields get their defaults.
    Nothing,
    /// Missing top-level fields keep their values, as in Marathon.
    Fields,
    /// The request is a JSON merge patch (RFC 7386).
    Patch,
}

/// The fields of an app or group that may contain relative paths.
#[derive(Deserialize)]
struct Paths {
    id: Option<String>,
    dependencies: Option<Vec<String>>,
}

impl<'a> Parser<'a> {
    /// Creates a parser for requests that build on `stored`.
    pub fn new(settings: &'a Settings, stored: &'a dyn Stored) -> Parser<'a> {
        Parser { settings, stored, enforce_role: BTreeMap::new(), defaults: DefaultSet::Marathon }
    }

    /// Returns a parser that fills in these defaults instead of Marathon's.
    pub fn with_defaults(&self, defaults: DefaultSet) -> Parser<'a> {
        Parser { defaults, ..self.clone() }
    }

    /// Reads a whole app. `id`, from the URL, overrides the id in the body. An existing app keeps
    /// its service ports, its role, its key `mezzo` and its schedule of backups, unless the body
    /// sets them.
    pub fn replace(&self, id: Option<&PathId>, body: Value) -> Result<App, Invalid> {
        self.app(&PathId::root(), id, body, Merge::Nothing)
    }

    /// Like [`replace`](Self::replace), but an existing app keeps all fields that the body lacks.
    pub fn update(&self, id: Option<&PathId>, body: Value) -> Result<App, Invalid> {
        self.app(&PathId::root(), id, body, Merge::Fields)
    }

    fn app(
        &self,
        group: &PathId,
        id: Option<&PathId>,
        mut body: Value,
        merge: Merge,
    ) -> Result<App, Invalid> {
        if body["containers"].is_null() {
            return self.app_notation(group, id, body, merge);
        }
        let restore_paths = pod_notation::translate(&mut body);
        self.app_notation(group, id, body, merge).map_err(restore_paths)
    }

    fn app_notation(
        &self,
        group: &PathId,
        id: Option<&PathId>,
        body: Value,
        merge: Merge,
    ) -> Result<App, Invalid> {
        if !body.is_object() {
            return Err(Invalid::at("/", "must be an object"));
        }

        let mut findings = ParserFindings::default();
        let id = match (id, merge) {
            (Some(id), _) => Some(id.clone()),
            (None, Merge::Nothing) => findings.take(member_id(group, &body)),
            // A partial definition cannot be checked without the stored app.
            (None, _) => Some(member_id(group, &body)?),
        };
        let old = id.as_ref().and_then(|id| self.stored.app(id));

        let sets_instances = !body["instances"].is_null();
        let mut keys = body.as_object().into_iter().flat_map(serde_json::Map::keys);
        let only_scales = sets_instances && keys.all(|key| key == "id" || key == "instances");

        let names_retention = backup_notation::names_retention(&body);
        let omissions = Omissions::of(&body, self.defaults, !matches!(merge, Merge::Nothing));
        let mut body = merged(old, body, merge)?;
        body["id"] = id.as_ref().map_or("/", PathId::as_str).into();
        let dependencies = findings.read::<Paths>(&mut body)?.dependencies.unwrap_or_default();
        body["dependencies"] = Value::Array(Vec::new());

        findings.take(route_urls::expand(&mut body));
        let old_backup = old.and_then(|old| old.mezzo.backup.as_ref());
        backup_notation::expand(&mut body, old_backup, merge);
        let mut app: App = findings.read(&mut body)?;
        findings.take(json::reject_arrays_for_objects(&body, &app.to_json(true).into()));
        let old_notation: OldNotation = findings.read(&mut body)?;
        findings.take(old_notation.translate(&mut app));
        omissions.fill_in(&mut app, &body, old);
        defaults::fill_in(&mut app, &body, old, self.settings);
        if !names_retention && let Some(policy) = &mut app.mezzo.backup {
            backup_notation::fit_retention(policy, old_backup);
        }

        if let Some(count) = self.stored.autoscaled_count(&app.id)
            && let Some(old) = old.filter(|old| old.autoscale().is_some())
            && !matches!(merge, Merge::Nothing)
        {
            if app.mezzo.autoscale.is_none() && !sets_instances {
                app.instances = count.max(1);
            }
            // Clients write back whole responses, so an unchanged number beside other fields is no
            // request to scale.
            if app.autoscale().is_some() && (only_scales || app.instances != old.instances) {
                findings.check(Err(Invalid::at("/instances", MANUAL_SCALING_RULE)));
            }
        }

        if body["role"].is_null() {
            app.role.clone_from(&self.settings.default_role);
        }
        if let Some(id) = &id {
            // Marathon resolves the paths against the enclosing group of the request, but `..` has
            // no meaning at the root.
            let parent = id.parent().unwrap_or_default();
            let base = |path: &str| if path.starts_with('.') { &parent } else { group };
            app.dependencies =
                findings.take(resolve_dependencies(&dependencies, base)).unwrap_or_default();
            if let Some(role) = findings.take(self.role(id, body["role"].as_str(), old)) {
                app.role = role;
            }
        }

        omissions.record(&mut app, old);

        // An app that is older than a rule can still be scaled down.
        if !old.is_some_and(|old| app.only_scales_down(old)) {
            findings.check(check_nothing_hidden(&body));
            findings.check(app.validate());
        }
        if let Some(old) = old
            && findings.is_complete()
        {
            findings.check(app.validate_change(old));
        }

        findings.into_result()?;
        Ok(app)
    }

    /// Chooses an app's role. Apart from the default role, only the name of the top-level group is
    /// allowed.
    pub fn role(
        &self,
        id: &PathId,
        requested: Option<&str>,
        old: Option<&App>,
    ) -> Result<String, Invalid> {
        let group = id.top_level_group();
        let mut allowed = Vec::from_iter(old.map(|old| old.role.as_str()));
        if !group.as_ref().is_some_and(|group| self.enforces_role(group)) {
            allowed.extend([self.settings.default_role.as_str(), UNRESERVED_ROLE]);
        }
        allowed.extend(group.iter().flat_map(PathId::segments));
        allowed.dedup();

        let chosen = allowed.iter().find(|role| requested.is_none_or(|name| name == **role));
        chosen.map(|role| (*role).to_owned()).ok_or_else(|| {
            let allowed = allowed.join("' or '");
            let rule = format!("must be '{allowed}'; roles come from the scheduler's --mesos-role and from top-level groups");
            Invalid::at("/role", rule)
        })
    }

    fn enforces_role(&self, group: &PathId) -> bool {
        let requested = self.enforce_role.get(group).copied();
        requested
            .or_else(|| self.stored.enforces_role(group))
            .unwrap_or(self.settings.new_group_enforce_role)
    }
}

/// Returns the version to which a partial update asks to roll back.
pub fn requested_version(body: &Value) -> Result<Option<Timestamp>, Invalid> {
    json::read_sole_field(body, "version")
}

/// Combines `body`, which must be an object, with the stored app. The result is an object without
/// versions.
fn merged(old: Option<&App>, mut body: Value, merge: Merge) -> Result<Value, Invalid> {
    let mut fields = match (old, merge) {
        (None, _) | (_, Merge::Nothing) => serde_json::Map::new(),
        (Some(old), _) => old.to_json(true),
    };
    for field in old_notation::replaced_fields(&body) {
        fields.remove(field);
    }

    for (key, value) in body.as_object_mut().map(std::mem::take).unwrap_or_default() {
        match merge {
            Merge::Patch => apply_merge_patch(fields.entry(key).or_insert(Value::Null), value),
            _ if value.is_null() => {}
            _ => _ = fields.insert(key, value),
        }
    }

    // Clients write back whole responses, whose list of tasks can be long.
    fields.retain(|key, _| !matches!(key.as_str(), "version" | "versionInfo" | "tasks"));
    // Marathon ignores this field in an app.
    if fields.get("containers").is_none_or(|containers| containers[0].is_null()) {
        fields.shift_remove("volumes");
    }

    let mut body = Value::Object(fields);
    let bytes = body.to_string().len();
    if bytes > APP_BYTES_MAX {
        let rule = format!(
            "has {bytes} bytes, but may have at most {APP_BYTES_MAX}; use 'fetch' for large data"
        );
        return Err(Invalid::at("/", rule));
    }

    json::unify_spelling(&mut body);
    Ok(body)
}

/// Resolves the id of an app or group that is listed in `group`.
fn member_id(group: &PathId, body: &Value) -> Result<PathId, Invalid> {
    let id = match &body["id"] {
        Value::String(id) => id,
        Value::Null => return Err(Invalid::at("/id", "is missing")),
        _ => return Err(Invalid::at("/id", "must be a string")),
    };
    match group.join(id) {
        Ok(id) if id.is_within(group) && id != *group => Ok(id),
        Ok(id) => Err(Invalid::at("/id", format!("'{id}' must lie below the group '{group}'"))),
        Err(error) => Err(Invalid::at("/id", error)),
    }
}

fn resolve_dependencies<'a>(
    paths: &[String],
    base: impl Fn(&str) -> &'a PathId,
) -> Result<BTreeSet<PathId>, Invalid> {
    if paths.len() > DEPENDENCIES_MAX {
        let rule = format!("may have at most {DEPENDENCIES_MAX} entries; name a group instead");
        return Err(Invalid::at("/dependencies", rule));
    }

    let mut ids = BTreeSet::new();
    let mut errors = Invalid::default();
    errors.each("/dependencies", paths, |path, errors| match base(path).join(path) {
        Ok(id) => _ = ids.insert(id),
        Err(error) => errors.add("", error),
    });
    errors.into_result()?;
    Ok(ids)
}
