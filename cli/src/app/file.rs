//! Files with definitions.

use std::error::Error;
use std::path::{Path, PathBuf};

use mezzo_apps_compose::{is_remote, yaml_documents};
use serde_json::Value;

use crate::output::failure::Failure;

/// Returns the definitions or Compose documents in the files. The list is never empty.
pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<Value>, Failure> {
    let mut definitions = Vec::new();
    for path in paths {
        let failed = |error: Box<dyn Error>| {
            Failure::from_error(format!("could not read {}", path.display()), &*error)
        };
        for document in documents(path).map_err(failed)? {
            match document {
                Value::Array(items) => definitions.extend(items),
                Value::Null => {}
                other => definitions.push(other),
            }
        }
    }

    if definitions.is_empty() {
        return Err(Failure::new("the file contains no definition"));
    }
    Ok(definitions)
}

fn documents(path: &Path) -> Result<Vec<Value>, Box<dyn Error>> {
    if is_remote(&path.to_string_lossy()) {
        return Err("the file is remote; download it, and name the local file".into());
    }

    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin())?
    } else {
        std::fs::read_to_string(path)?
    };
    // Programs on Windows may start a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');

    // YAML accepts many mistakes in JSON, and gives them another meaning.
    let is_yaml = path.extension().is_some_and(|ending| ending == "yaml" || ending == "yml");
    if !is_yaml && text.trim_start().starts_with(['{', '[']) {
        return Ok(serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()?);
    }
    Ok(yaml_documents(text)?)
}
