//! Generates the list of all limits from their constants.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::read_source;
use crate::cargo;

/// The code in directories and modules with these names is not a part of the product.
const OTHER_CODE: [&str; 6] = [".git", "benches", "node_modules", "target", "tests", "xtask"];

/// Returns a table for each file that has documented limits.
pub fn tables() -> Result<String> {
    let mut text = String::new();
    for path in sources(Path::new(""))? {
        let rows = rows(&read_source(&path)?);
        if !rows.is_empty() {
            let path = path.display();
            text +=
                &format!("\n### `{path}`\n| Constant | Value | Meaning |\n|---|---|---|\n{rows}");
        }
    }
    Ok(text)
}

/// Lists the product's Rust files in order. A package can be built without Git.
fn sources(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(cargo::root().join(directory))? {
        let entry = entry?;
        let path = directory.join(entry.file_name());
        if OTHER_CODE.iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
            continue;
        }

        if entry.file_type()?.is_dir() {
            paths.extend(sources(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// A doc comment also covers the limits that directly follow its own limit.
fn rows(source: &str) -> String {
    let mut rows = String::new();
    let mut comment = Vec::new();
    let mut is_comment_used = false;

    for line in source.lines().map(str::trim).take_while(|line| *line != "mod tests {") {
        if let Some(text) = line.strip_prefix("///") {
            if std::mem::take(&mut is_comment_used) {
                comment.clear();
            }
            comment.push(text.trim());
        } else if let Some((name, value)) = constant(line) {
            is_comment_used = true;
            if !name.split('_').any(|word| matches!(word, "MAX" | "PER")) {
                comment.clear();
            } else if !comment.is_empty() {
                let meaning = without_links(&comment.join(" ")).replace('|', "\\|");
                rows += &format!("| `{name}` | `{}` | {meaning} |\n", value.replace('|', "\\|"));
            }
        } else {
            comment.clear();
        }
    }
    rows
}

/// Returns the name and the value of a constant. A value of several lines is left out.
fn constant(line: &str) -> Option<(&str, &str)> {
    let (visibility, definition) = line.split_once("const ")?;
    let (name, rest) = definition.split_once(": ")?;
    let value = rest.split_once(" = ").and_then(|(_, value)| value.strip_suffix(';'));

    let is_item = visibility.is_empty() || visibility.starts_with("pub");
    (is_item && !name.contains(' ')).then_some((name, value.unwrap_or("…")))
}

/// Keeps only the texts of rustdoc's links, whose targets are no pages.
fn without_links(comment: &str) -> String {
    let mut parts = comment.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.push(']');
        text += part.split_once(')').map_or(part, |(_, rest)| rest);
    }
    text.replace("[`", "`").replace("`]", "`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_documented_limits_of_a_file() {
        let source = "/// Apps, and their\n/// [`Task`](crate::Task)s.\n\
                      pub const APPS_MAX: usize = 1 << 5;\nconst TASKS_MAX: u8 = 8;\n\
                      /// No limit.\nconst PORT: u16 = 80;\nconst BARE_MAX: u8 = 1;\n\
                      mod tests {\n/// A sample.\nconst SAMPLE_MAX: u8 = 2;\n";

        assert_eq!(
            rows(source),
            "| `APPS_MAX` | `1 << 5` | Apps, and their `Task`s. |\n\
             | `TASKS_MAX` | `8` | Apps, and their `Task`s. |\n"
        );
    }
}
