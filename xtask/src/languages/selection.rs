//! Selects the files that the linters check.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// The list of the files that no linter checks.
const OLDER_FILES: &str = "xtask/older-files.txt";
/// Directory of the minified web interface.
const BUILT_FILES: &str = "web/dist/";
/// Number of bytes that Linux reads of a line that starts with `#!`.
const SHEBANG_BYTES_MAX: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Language {
    Go,
    Python,
    Shell,
    /// Includes JavaScript.
    TypeScript,
    /// A workflow of GitHub Actions.
    Workflow,
}

impl Language {
    fn from_name(name: &str) -> Option<Self> {
        match Path::new(name).extension()?.to_str()? {
            "go" => Some(Self::Go),
            "py" | "pyi" => Some(Self::Python),
            "sh" | "bash" => Some(Self::Shell),
            "ts" | "tsx" | "mts" | "cts" | "js" | "jsx" | "mjs" | "cjs" => Some(Self::TypeScript),
            "yml" | "yaml" if name.starts_with(".github/workflows/") => Some(Self::Workflow),
            _ => None,
        }
    }

    fn from_shebang(text: &str) -> Option<Self> {
        let command = text.lines().next()?.strip_prefix("#!")?;
        // The interpreter may follow `env` or `busybox`.
        command.split_whitespace().find_map(|word| match word.rsplit('/').next()? {
            "sh" | "bash" | "dash" | "ksh" => Some(Self::Shell),
            program if program.starts_with("python") => Some(Self::Python),
            _ => None,
        })
    }
}

/// The files that Git does not ignore and that [`OLDER_FILES`] does not list.
#[derive(Debug)]
pub struct Selection {
    files: Vec<(String, Language)>,
}

impl Selection {
    /// Finds the files in the repository at `root`.
    ///
    /// # Errors
    /// When a file cannot be read, or [`OLDER_FILES`] has an outdated entry.
    pub fn find(root: &Path) -> Result<Self> {
        let list = std::fs::read_to_string(root.join(OLDER_FILES))
            .with_context(|| format!("cannot read {OLDER_FILES}"))?;
        let entries = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut older = BTreeSet::from_iter(entries);

        let names = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;

        let mut files = Vec::new();
        for name in BTreeSet::from_iter(names.split_terminator('\0')) {
            // Git lists a deleted file until the deletion is staged.
            let is_file = root.join(name).symlink_metadata().is_ok_and(|entry| entry.is_file());
            if !is_file || older.remove(name) || name.starts_with(BUILT_FILES) {
                continue;
            }

            let language = language(root, name).with_context(|| format!("cannot read {name}"))?;
            if let Some(language) = language {
                files.push((name.to_owned(), language));
            }
        }

        // An outdated entry would exempt the next file with that name.
        ensure!(
            older.is_empty(),
            "{OLDER_FILES} lists files that do not exist; remove these lines:\n  {}",
            Vec::from_iter(older).join("\n  ")
        );
        Ok(Self { files })
    }

    /// Returns the files in `language`, relative to the repository's root.
    pub fn files(&self, language: Language) -> Vec<&str> {
        let files = self.files.iter().filter(|(_, found)| *found == language);
        files.map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the Python files that are not part of a test.
    pub fn python_sources(&self) -> Vec<&str> {
        let mut files = self.files(Language::Python);
        files.retain(|name| !is_python_test(name));
        files
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    let mut git = cargo::in_workspace("git");
    // Hooks and `git rebase --exec` set these variables, which would override `root`.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git.current_dir(root).args(arguments);
    cargo::read(git)
}

fn language(root: &Path, name: &str) -> std::io::Result<Option<Language>> {
    if let Some(language) = Language::from_name(name) {
        return Ok(Some(language));
    }

    let mut start = Vec::new();
    File::open(root.join(name))?.take(SHEBANG_BYTES_MAX).read_to_end(&mut start)?;
    Ok(Language::from_shebang(&String::from_utf8_lossy(&start)))
}

fn is_python_test(name: &str) -> bool {
    let (directory, file) = name.rsplit_once('/').unwrap_or(("", name));
    directory.split('/').any(|part| part == "tests")
        || file.starts_with("test_")
        || file.ends_with("_test.py")
        || file == "conftest.py"
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Creates a repository with untracked files, given by name and content.
    fn repository(older: &str, files: &[(&str, &str)]) -> TempDir {
        let root = tempfile::tempdir().expect("a temporary directory should be created");
        git(root.path(), &["init"]).unwrap();
        for (name, content) in [&[(OLDER_FILES, older)], files].concat() {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        root
    }

    #[test]
    fn selects_new_files_that_git_does_not_ignore() {
        let names = ["older.ts", "tracked.ts", "deleted.ts", "ignored.ts", "web/dist/built.js"];
        let root = repository("# A comment.\n\nolder.ts\n", &names.map(|name| (name, "")));
        std::fs::write(root.path().join(".gitignore"), "ignored.ts").unwrap();
        git(root.path(), &["add", "."]).unwrap();
        std::fs::remove_file(root.path().join("deleted.ts")).unwrap();
        std::fs::write(root.path().join("untracked.tsx"), "").unwrap();

        let selection = Selection::find(root.path()).unwrap();
        assert_eq!(selection.files(Language::TypeScript), ["tracked.ts", "untracked.tsx"]);
    }

    #[test]
    fn detects_language_by_name_or_first_line() {
        let files = [
            (".github/workflows/ci.yml", ""),
            ("compose.yml", ""),
            ("init", "#!/bin/busybox sh\n"),
            ("lib.rs", "#![no_std]\n"),
            ("main.go", ""),
            ("notes", "Start with\n#!/bin/sh\n"),
            ("sourced.sh", ""),
            ("tool", "#!/usr/bin/python3 -u\n"),
            ("update-rc.d", "#!/usr/bin/env bash\n"),
        ];
        let selection = Selection::find(repository("", &files).path()).unwrap();

        assert_eq!(selection.files(Language::Shell), ["init", "sourced.sh", "update-rc.d"]);
        assert_eq!(selection.files(Language::Python), ["tool"]);
        assert_eq!(selection.files(Language::Go), ["main.go"]);
        assert_eq!(selection.files(Language::Workflow), [".github/workflows/ci.yml"]);
    }

    #[test]
    fn python_sources_exclude_tests() {
        let names = ["contests/a.py", "sdk/tests/b.py", "test_c.py", "d_test.py", "conftest.py"];
        let root = repository("", &names.map(|name| (name, "")));
        let selection = Selection::find(root.path()).unwrap();

        assert_eq!(selection.files(Language::Python).len(), names.len());
        assert_eq!(selection.python_sources(), ["contests/a.py"]);
    }

    #[test]
    fn rejects_entry_of_deleted_file() {
        let root = repository("deleted.py\nkept.py\n", &[("deleted.py", ""), ("kept.py", "")]);
        git(root.path(), &["add", "."]).unwrap();
        std::fs::remove_file(root.path().join("deleted.py")).unwrap();

        let error = Selection::find(root.path()).unwrap_err().to_string();
        assert!(error.ends_with("remove these lines:\n  deleted.py"), "{error}");
    }
}
