//! Reads YAML into JSON values.

use serde::Deserialize;
use serde_norway::Value as Yaml;

/// A text that is not YAML, or has no equivalent in JSON.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    #[error(transparent)]
    Syntax(#[from] serde_norway::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Returns the documents of a text, with their anchors and merge keys resolved.
///
/// # Errors
/// The syntax is invalid, or a key is not a scalar.
pub fn yaml_documents(text: &str) -> Result<Vec<serde_json::Value>, YamlError> {
    let mut documents = Vec::new();
    for document in serde_norway::Deserializer::from_str(text) {
        let mut yaml = Yaml::deserialize(document)?;
        merge(&mut yaml)?;
        documents.push(serde_json::to_value(yaml)?);
    }
    Ok(documents)
}

/// Merges from the inside out, because `apply_merge` alone misses the merge key of a merged
/// mapping.
fn merge(yaml: &mut Yaml) -> Result<(), serde_norway::Error> {
    let children = match yaml {
        Yaml::Mapping(mapping) => Vec::from_iter(mapping.values_mut()),
        Yaml::Sequence(items) => Vec::from_iter(items.iter_mut()),
        Yaml::Tagged(tagged) => vec![&mut tagged.value],
        _ => return Ok(()),
    };
    for child in children {
        merge(child)?;
    }
    yaml.apply_merge()
}
