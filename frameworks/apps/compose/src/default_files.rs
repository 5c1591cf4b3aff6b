//! Finds the files of a project as Docker does without `-f`.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::env_file::{self, DEFAULT_NAME};
use crate::node::YamlNode;
use crate::report::Report;
use crate::variables::Variables;

// Both lists are in Docker's order of preference.
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
const DEFAULT_SEPARATOR: &str = if cfg!(windows) { ";" } else { ":" };

/// The files to read if the user names no Compose file.
#[derive(Debug, PartialEq, Eq)]
pub struct DefaultFiles {
    /// The Compose files, in the order in which they are merged.
    pub compose_files: Vec<PathBuf>,
    /// The value for [`Options::env_files`](crate::Options).
    pub env_files: Vec<PathBuf>,
}

impl DefaultFiles {
    /// Returns the files in `COMPOSE_FILE`, or else the Compose file and the override file of the
    /// nearest directory from `current` upwards. `env_files` are the user's replacements of `.env`.
    pub fn find(current: &Path, shell: &Variables, env_files: &[PathBuf]) -> Option<DefaultFiles> {
        // The translation reads these files again, and reports their errors.
        let origin =
            YamlNode { value: &Value::Null, path: String::new(), report: &Report::default() };
        let variables = env_file::project_variables(current, env_files, shell, &origin);
        let compose_files = listed(current, &variables).or_else(|| nearest(current))?;

        // The current directory's `.env` overrides the project's.
        let mut env_files = env_files.to_vec();
        if env_files.is_empty() {
            let directories = [compose_files.first()?.parent()?, current];
            env_files.extend(directories.map(|directory| directory.join(DEFAULT_NAME)));
            env_files.dedup();
            env_files.retain(|file| file.is_file());
        }
        Some(DefaultFiles { compose_files, env_files })
    }
}

fn listed(current: &Path, variables: &Variables) -> Option<Vec<PathBuf>> {
    let get = |name: &str| variables.get(name).map(String::as_str).filter(|text| !text.is_empty());
    let separator = get("COMPOSE_PATH_SEPARATOR").unwrap_or(DEFAULT_SEPARATOR);
    Some(get("COMPOSE_FILE")?.split(separator).map(|name| current.join(name)).collect())
}

fn nearest(current: &Path) -> Option<Vec<PathBuf>> {
    let main = current.ancestors().find_map(|directory| first_file(directory, &NAMES))?;
    let override_file = first_file(main.parent()?, &OVERRIDE_NAMES);
    Some([main].into_iter().chain(override_file).collect())
}

fn first_file(directory: &Path, names: &[&str]) -> Option<PathBuf> {
    names.iter().map(|name| directory.join(name)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn finds_nearest_file_with_its_override_file() {
        let project = tempfile::tempdir().unwrap();
        let path = |name: &str| project.path().join(name);
        fs::create_dir(path("src")).unwrap();
        for name in
            ["compose.yml", "docker-compose.yml", "compose.override.yaml", ".env", "src/.env"]
        {
            fs::write(path(name), "").unwrap();
        }

        let found = DefaultFiles::find(&path("src"), &Variables::new(), &[]).unwrap();
        assert_eq!(found.compose_files, ["compose.yml", "compose.override.yaml"].map(path));
        assert_eq!(found.env_files, [".env", "src/.env"].map(path));
    }

    #[test]
    fn variable_of_shell_or_env_file_replaces_the_search() {
        let project = tempfile::tempdir().unwrap();
        let path = |name: &str| project.path().join(name);
        fs::write(path("compose.yaml"), "").unwrap();
        fs::write(path(".env"), "COMPOSE_FILE=a,b\nCOMPOSE_PATH_SEPARATOR=,").unwrap();
        let find = |shell| DefaultFiles::find(project.path(), &shell, &[]).unwrap().compose_files;

        assert_eq!(find(Variables::new()), ["a", "b"].map(path));
        assert_eq!(find([("COMPOSE_FILE".to_owned(), "c".to_owned())].into()), [path("c")]);
    }
}
