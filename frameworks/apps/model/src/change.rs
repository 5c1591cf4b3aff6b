//! The difference between two definitions of an app.

use mezzo_free_text::{HIDDEN, Values};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::Index;

use crate::{App, ConfigFile, PathId, ProjectMount};

/// Maximum number of characters that a change quotes from each version of a file.
const EXCERPT_CHARS_MAX: usize = 120;

/// The effect of a new definition on an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AppChange {
    pub id: PathId,
    pub kind: ChangeKind,
    /// True if a job changes. Its running tasks stay as they are.
    #[serde(rename = "isJob", default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub is_job: bool,
    /// Empty for a new app.
    pub fields: Vec<FieldChange>,
}

/// The effect of a new definition on the instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    Create,
    Restart,
    /// An unfinished update is undone: the instances that it has not replaced yet stay.
    Revert,
    /// The instances get new amounts of `cpus` and `mem` while they run.
    Resize,
    Scale,
    /// Only settings change that leave running instances alone.
    Configure,
    Unchanged,
}

/// A changed value. `null` stands for a missing field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct FieldChange {
    /// Path such as `container.docker.image` or `healthChecks[0].path`.
    pub path: String,
    #[cfg_attr(test, ts(type = "unknown"))]
    pub old: Value,
    #[cfg_attr(test, ts(type = "unknown"))]
    pub new: Value,
}

impl FieldChange {
    /// Returns whether the values say nothing, because they consist of hidden text.
    pub fn is_hidden(&self) -> bool {
        [&self.old, &self.new].into_iter().all(|value| match value {
            Value::Array(items) => !items.is_empty() && items.iter().all(|item| item == HIDDEN),
            other => other.is_null() || other == HIDDEN,
        })
    }
}

impl AppChange {
    /// Compares the definitions, ignoring their versions. Hidden values count as changes too.
    pub fn between(old: Option<&App>, new: &App, values: Values) -> AppChange {
        let old = old.map(|old| old.migrated_for(new));
        let old = old.as_ref();

        let mut fields = Vec::new();
        if let Some(old) = old {
            let App { version, version_info, defaulted, .. } = *new;
            let old = App { version, version_info, defaulted, ..old.clone() };
            compare(
                "",
                Side {
                    actual: &without_contents(&old),
                    visible: &without_contents(&values.of(&old)),
                },
                Side {
                    actual: &without_contents(new),
                    visible: &without_contents(&values.of(new)),
                },
                &mut fields,
            );
            fields.extend(changed_files("mezzo.files", &old.mezzo.files, &new.mezzo.files, values));
            for (position, mount) in new.mounts().iter().enumerate() {
                let previous = old.mounts().iter().find(|other| other.path == mount.path);
                let previous = previous.map_or(&[][..], ProjectMount::files);
                let list = format!("mezzo.volumes[{position}].delivery.files");
                fields.extend(changed_files(&list, previous, mount.files(), values));
            }
        }

        let kind = match old {
            None => ChangeKind::Create,
            Some(_) if fields.is_empty() => ChangeKind::Unchanged,
            Some(old) if new.can_resize(old) && !new.same_release(old) => ChangeKind::Resize,
            Some(old) if new.mezzo.job.is_none() && !new.same_release(old) => ChangeKind::Restart,
            Some(old)
                if (new.instances, new.mezzo.instances) != (old.instances, old.mezzo.instances) =>
            {
                ChangeKind::Scale
            }
            Some(_) => ChangeKind::Configure,
        };
        AppChange { id: new.id.clone(), kind, is_job: new.mezzo.job.is_some(), fields }
    }
}

/// Returns the definition without the contents of its files, which are too long for a list of
/// changes.
fn without_contents(app: &App) -> Value {
    let mut json = Value::from(app.to_json(true));
    let deliveries =
        (0..app.mounts().len()).map(|position| format!("/mezzo/volumes/{position}/delivery/files"));
    for list in deliveries.chain(["/mezzo/files".to_owned()]) {
        let files = json.pointer_mut(&list).and_then(Value::as_array_mut).into_iter().flatten();
        for file in files.filter_map(Value::as_object_mut) {
            file.retain(|key, _| key != "content");
        }
    }

    // The image and the mounts already show each change of this field.
    if let Some(Value::Object(settings)) = json.pointer_mut("/mezzo/imageVolumes") {
        settings.shift_remove("declared");
    }
    json
}

/// Compares the files that both versions of a `list` have.
fn changed_files(
    list: &str,
    old: &[ConfigFile],
    new: &[ConfigFile],
    values: Values,
) -> Vec<FieldChange> {
    let changes = new.iter().filter_map(|file| {
        changed_lines(list, old.iter().find(|other| other.has_same_target(file))?, file, values)
    });
    changes.collect()
}

/// Returns the lines from the first difference to the last, with a path such as
/// `mezzo.files[/etc/app.conf]:12`.
fn changed_lines(
    list: &str,
    old: &ConfigFile,
    new: &ConfigFile,
    values: Values,
) -> Option<FieldChange> {
    if old.content == new.content {
        return None;
    }

    let mut removed = Vec::from_iter(old.content.split('\n'));
    let mut added = Vec::from_iter(new.content.split('\n'));
    while !removed.is_empty() && removed.last() == added.last() {
        removed.pop();
        added.pop();
    }

    let first = removed.iter().zip(&added).take_while(|(old, new)| old == new).count();
    Some(FieldChange {
        path: format!("{list}[{}]:{}", new.path, first + 1),
        old: excerpt(&removed[first..], values),
        new: excerpt(&added[first..], values),
    })
}

fn excerpt(lines: &[&str], values: Values) -> Value {
    if lines.is_empty() {
        return Value::Null;
    }
    let mut text = lines.join("\n");
    values.apply(&mut text);
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()).into(),
        None => text.into(),
    }
}

/// A part of a definition. Both forms have the same keys and indexes.
#[derive(Clone, Copy)]
struct Side<'a> {
    /// The form that is compared.
    actual: &'a Value,
    /// The form that a change quotes.
    visible: &'a Value,
}

impl Side<'_> {
    fn at(self, index: impl Index) -> Self {
        Side { actual: &self.actual[&index], visible: &self.visible[&index] }
    }
}

fn compare(path: &str, old: Side<'_>, new: Side<'_>, changes: &mut Vec<FieldChange>) {
    match (old.actual, new.actual) {
        _ if old.actual == new.actual => {}
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null)
            if keys(old.actual).chain(keys(new.actual)).next().is_some() =>
        {
            let removed = keys(old.actual).filter(|key| new.actual.get(key).is_none());
            for key in keys(new.actual).chain(removed) {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(&path, old.at(key), new.at(key), changes);
            }
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            for index in 0..after.len() {
                compare(&format!("{path}[{index}]"), old.at(index), new.at(index), changes);
            }
        }
        _ => changes.push(FieldChange {
            path: path.to_owned(),
            old: old.visible.clone(),
            new: new.visible.clone(),
        }),
    }
}

fn keys(value: &Value) -> impl Iterator<Item = &String> {
    value.as_object().into_iter().flat_map(|fields| fields.keys())
}
