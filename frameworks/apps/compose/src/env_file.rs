//! The format of `.env` and of the key `env_file`. Messages name only the line, because values may
//! be passwords.

use std::path::{Path, PathBuf};

use crate::local;
use crate::node::YamlNode;
use crate::variables::{Scope, Variables};

/// The file with a project's variables.
pub(crate) const DEFAULT_NAME: &str = ".env";

/// The treatment of the values in a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Values can have quotes, comments and variables.
    Default,
    /// A value is the rest of its line.
    Raw,
}

/// Returns the variables of `files`, or else of the `.env` in `directory`. The variables in `outer`
/// override them.
pub(crate) fn project_variables(
    directory: &Path,
    files: &[PathBuf],
    outer: &Variables,
    origin: &YamlNode<'_>,
) -> Variables {
    let mut files = files.to_vec();
    let default = directory.join(DEFAULT_NAME);
    if files.is_empty() && default.is_file() {
        files.push(default);
    }

    let mut variables = Variables::new();
    for file in files {
        read(&file, Format::Default, origin, outer, &mut variables);
    }
    variables.extend(outer.clone());
    variables
}

/// Adds the variables of the file that `origin` names to `target`. Values refer to `outer`, or else
/// to `target`.
pub(crate) fn read(
    file: &Path,
    format: Format,
    origin: &YamlNode<'_>,
    outer: &Variables,
    target: &mut Variables,
) {
    let text = match local::read_text(file) {
        Ok(text) => text.trim_start_matches('\u{feff}').replace("\r\n", "\n"),
        Err(error) => {
            origin.error(error);
            return;
        }
    };

    let mut visible = target.clone();
    visible.extend(outer.clone());

    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let path = &format!("{}:{number}", file.display());
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once(['=', ':']).unzip();
        let name = name.unwrap_or(line).trim();
        let scope = Scope { variables: &visible, path, report: origin.report };
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            scope.report.error(path, "must have the form NAME=VALUE");
            continue;
        }

        let value = match value {
            None => outer.get(name).cloned(),
            Some(value) if format == Format::Raw => Some(value.to_owned()),
            Some(value) => {
                parse_value(value.trim_start(), lines.by_ref().map(|(line, _)| line), scope)
            }
        };
        if let Some(value) = value {
            visible.insert(name.to_owned(), outer.get(name).unwrap_or(&value).clone());
            target.insert(name.to_owned(), value);
        }
    }
}

/// Reads a value that begins with `start`. A quoted value can continue in further `lines`.
fn parse_value<'a>(
    start: &'a str,
    lines: impl Iterator<Item = &'a str>,
    scope: Scope<'_>,
) -> Option<String> {
    let Some(quote @ ('"' | '\'')) = start.chars().next() else {
        return scope.expand(start.split_once(" #").map_or(start, |(value, _)| value).trim_end());
    };

    let mut value = String::new();
    for line in [&start[1..]].into_iter().chain(lines) {
        let Some(rest) = unescape(line, quote, &mut value).map(str::trim) else {
            value.push('\n');
            continue;
        };

        if !rest.is_empty() && !rest.starts_with('#') {
            scope.report.error(
                scope.path,
                "has text after the closing quote; put a backslash before a quote in a value",
            );
            return None;
        }
        return if quote == '"' { scope.expand(&value) } else { Some(value) };
    }

    scope.report.error(scope.path, "lacks a closing quote");
    None
}

/// Appends `line` up to the closing quote to `value`. Returns the text after that quote, if the
/// line has it.
fn unescape<'a>(line: &'a str, quote: char, value: &mut String) -> Option<&'a str> {
    let mut characters = line.chars();
    loop {
        match characters.next()? {
            '\\' => match (quote, characters.next()) {
                (_, Some(escaped)) if escaped == quote => value.push(quote),
                ('"', Some('n')) => value.push('\n'),
                ('"', Some('r')) => value.push('\r'),
                ('"', Some('t')) => value.push('\t'),
                ('"', Some('\\')) => value.push('\\'),
                ('"', Some('$')) => value.push_str("$$"),
                (_, other) => value.extend(['\\'].into_iter().chain(other)),
            },
            character if character == quote => return Some(characters.as_str()),
            character => value.push(character),
        }
    }
}
