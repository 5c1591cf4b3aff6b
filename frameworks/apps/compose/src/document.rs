//! One YAML document of a Compose file, and the effect of its tags `!reset` and `!override`.

use serde_json::Value;

use crate::merge::{merge, normalize};
use crate::path_name::PathName;
use crate::report::Report;

// `yaml_documents` turns a tagged value into a mapping whose only key is the tag.
const RESET: &str = "!reset";
const OVERRIDE: &str = "!override";

pub(crate) struct Document {
    /// The content, without tags and without the keys that have `!reset`.
    pub value: Value,
    /// `None` for the files that the user has named.
    file: Option<PathName>,
    /// The paths of the keys with either tag.
    tagged: Vec<Vec<String>>,
}

impl Document {
    pub fn new(mut value: Value, file: Option<PathName>) -> Document {
        let tagged = remove_tags(&mut value);
        Document { value, file, tagged }
    }

    /// Returns the path of a key for messages.
    pub fn locate(&self, path: &str) -> String {
        match &self.file {
            Some(file) => format!("{file}: {path}"),
            None => path.to_owned(),
        }
    }

    /// Merges the document into the result of earlier documents.
    pub fn merge_into(&self, base: &mut Value, report: &Report) {
        self.reset(base, &[], report);
        merge(base, self.value.clone(), &[], report);
    }

    /// Removes the keys that this document has tagged from `base`, which is the value at `path`.
    pub fn reset(&self, base: &mut Value, path: &[&str], report: &Report) {
        for tagged in &self.tagged {
            let tagged = Vec::from_iter(tagged.iter().map(String::as_str));
            if tagged.starts_with(path) {
                remove_key(base, &tagged, path.len(), report);
            }
        }
    }
}

/// Removes the tags below `value`, and returns the paths of the keys that had them.
fn remove_tags(value: &mut Value) -> Vec<Vec<String>> {
    if let Some(inner) = value.get_mut(OVERRIDE) {
        *value = inner.take();
    }

    let mut paths = Vec::new();
    match value {
        Value::Object(fields) => fields.retain(|key, field| {
            let is_reset = field.get(RESET).is_some();
            if is_reset || field.get(OVERRIDE).is_some() {
                paths.push(vec![key.clone()]);
            }
            for rest in remove_tags(field) {
                paths.push([vec![key.clone()], rest].concat());
            }
            !is_reset
        }),
        // As in Docker, the tag of an item does not affect earlier documents.
        Value::Array(items) => items.retain_mut(|item| {
            remove_tags(item);
            item.get(RESET).is_none()
        }),
        _ => {}
    }
    paths
}

/// Removes the key at `path`. The first `depth` keys of that path lead to `value`.
fn remove_key(value: &mut Value, path: &[&str], depth: usize, report: &Report) {
    let (parent, rest) = path.split_at(depth);
    normalize(value, parent, report);

    let Value::Object(fields) = value else { return };
    if let [key] = rest {
        fields.shift_remove(*key);
    } else if let Some(field) = rest.first().and_then(|key| fields.get_mut(*key)) {
        remove_key(field, path, depth + 1, report);
    }
}
