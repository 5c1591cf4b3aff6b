//! The patterns of a `.dockerignore` file, which `COPY` also uses.
//!
//! Unlike Git's patterns, each pattern starts at the root of the context, and an exception can
//! bring back a file from an excluded directory.

use std::ops::RangeInclusive;
use std::str::{Chars, FromStr};

/// The patterns in the order of the file. The last pattern that matches a path decides.
#[derive(Debug, Default)]
pub struct IgnoreFile {
    patterns: Vec<Pattern>,
}

/// The treatment of a path in the context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Included,
    Excluded,
    /// The path is excluded, but an exception may match a path below it.
    ExcludedWithExceptions,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: invalid pattern {pattern:?}: {rule}")]
pub struct PatternError {
    line: usize,
    pub pattern: String,
    rule: SyntaxError,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum SyntaxError {
    #[error("a pattern must follow the '!'")]
    EmptyException,
    #[error("a character must follow the backslash")]
    TrailingBackslash,
    #[error("'[' needs characters and a ']'; write '\\[' for the character itself")]
    OpenClass,
}

#[derive(Debug)]
struct Pattern {
    is_exception: bool,
    /// Ends with `Run`, because a pattern also matches all paths below a directory.
    segments: Vec<Wildcard<NamePattern>>,
}

type NamePattern = Vec<Wildcard<CharacterClass>>;

/// An element of a pattern. Its items are the names in a path, or the characters of a name.
#[derive(Debug)]
enum Wildcard<T> {
    /// Any number of items: `**` in a path, and `*` in a name.
    Run,
    Single(T),
}

#[derive(Debug)]
struct CharacterClass {
    is_negated: bool,
    ranges: Vec<RangeInclusive<char>>,
}

/// A pattern for one name, such as `*.py[cod]`.
#[derive(Debug)]
pub struct Glob(NamePattern);

impl Glob {
    /// Returns `None` if `text` is no valid pattern.
    pub fn new(text: &str) -> Option<Glob> {
        parse_name(text).ok().map(Glob)
    }

    pub fn matches(&self, name: &str) -> bool {
        matches_name(&self.0, name)
    }
}

impl IgnoreFile {
    /// Combines patterns that come from no file, and so have no comments.
    ///
    /// # Errors
    /// When a pattern is invalid. Its position counts as its line.
    pub fn of_patterns(texts: &[String]) -> Result<IgnoreFile, PatternError> {
        IgnoreFile::of_lines(texts.iter().map(String::as_str).zip(1..))
    }

    fn of_lines<'a>(
        lines: impl Iterator<Item = (&'a str, usize)>,
    ) -> Result<IgnoreFile, PatternError> {
        let mut patterns = Vec::new();
        for (line, number) in lines {
            let invalid = |rule| PatternError { line: number, pattern: line.to_owned(), rule };
            patterns.extend(Pattern::parse(line.trim()).map_err(invalid)?);
        }
        Ok(IgnoreFile { patterns })
    }

    /// Returns whether a pattern may match a path below `directory`.
    pub fn may_match_below(&self, directory: &[String]) -> bool {
        self.patterns.iter().any(|pattern| pattern.may_match_below(directory))
    }

    /// Judges the path whose names, from the root of the context, are `path`.
    pub fn judge(&self, path: &[String]) -> Verdict {
        let Some(last) = self.patterns.iter().rposition(|pattern| pattern.matches(path)) else {
            return Verdict::Included;
        };
        if self.patterns[last].is_exception {
            return Verdict::Included;
        }

        let mut exceptions = self.patterns[last..].iter().filter(|pattern| pattern.is_exception);
        if exceptions.any(|pattern| pattern.may_match_below(path)) {
            Verdict::ExcludedWithExceptions
        } else {
            Verdict::Excluded
        }
    }
}

impl FromStr for IgnoreFile {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let lines = text.trim_start_matches('\u{feff}').lines().zip(1..);
        IgnoreFile::of_lines(lines.filter(|(line, _)| !line.starts_with('#')))
    }
}

impl Pattern {
    /// Returns `None` for a line that matches no path in the context, such as `.` or `../x`.
    fn parse(line: &str) -> Result<Option<Pattern>, SyntaxError> {
        let (is_exception, text) = match line.strip_prefix('!') {
            Some("") => return Err(SyntaxError::EmptyException),
            Some(rest) => (true, rest.trim_start()),
            None => (false, line),
        };
        // As in Docker, the backslash separates names on Windows, and escapes elsewhere.
        let names = normalize(text.split(std::path::is_separator));
        if names.first().is_none_or(|name| *name == "..") {
            return Ok(None);
        }

        let mut segments = Vec::new();
        for (position, name) in names.iter().enumerate() {
            // `**.log` matches at any depth. `logs/**` does not match the directory itself.
            if *name == "**" || (position == 0 && name.starts_with("**")) {
                segments.push(Wildcard::Run);
            }
            if *name != "**" || position + 1 == names.len() {
                segments.push(Wildcard::Single(parse_name(name)?));
            }
        }
        segments.push(Wildcard::Run);
        Ok(Some(Pattern { is_exception, segments }))
    }

    fn matches(&self, path: &[String]) -> bool {
        matches_all(&self.segments, path.iter(), |pattern, name| matches_name(pattern, name))
    }

    fn may_match_below(&self, directory: &[String]) -> bool {
        for (segment, name) in self.segments.iter().zip(directory) {
            match segment {
                Wildcard::Run => return true,
                Wildcard::Single(pattern) if matches_name(pattern, name) => {}
                Wildcard::Single(_) => return false,
            }
        }
        true
    }
}

/// Removes empty names and `.`, and resolves `..`.
fn normalize<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut normal = Vec::new();
    for name in names {
        match name {
            "" | "." => {}
            ".." if normal.last().is_some_and(|last| *last != "..") => _ = normal.pop(),
            _ => normal.push(name),
        }
    }
    normal
}

fn parse_name(text: &str) -> Result<NamePattern, SyntaxError> {
    let mut pattern = Vec::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        pattern.push(match character {
            '*' => Wildcard::Run,
            '?' => Wildcard::Single(CharacterClass { is_negated: true, ranges: Vec::new() }),
            '[' => Wildcard::Single(parse_class(&mut rest)?),
            _ => {
                let literal = unescape(character, &mut rest)?;
                let ranges = vec![RangeInclusive::new(literal, literal)];
                Wildcard::Single(CharacterClass { is_negated: false, ranges })
            }
        });
    }
    Ok(pattern)
}

/// Parses the text after a `[`, up to and including the `]`.
fn parse_class(rest: &mut Chars<'_>) -> Result<CharacterClass, SyntaxError> {
    let member = |rest: &mut Chars<'_>| match rest.next() {
        None | Some(']') => Err(SyntaxError::OpenClass),
        Some(character) => unescape(character, rest),
    };

    let is_negated = skip(rest, '^');
    let mut ranges = Vec::new();
    while ranges.is_empty() || !skip(rest, ']') {
        let first = member(rest)?;
        let last = if skip(rest, '-') { member(rest)? } else { first };
        ranges.push(first..=last);
    }
    Ok(CharacterClass { is_negated, ranges })
}

/// Consumes the next character if it is `expected`, and returns whether it was.
fn skip(rest: &mut Chars<'_>, expected: char) -> bool {
    rest.as_str().starts_with(expected) && rest.next().is_some()
}

fn unescape(character: char, rest: &mut Chars<'_>) -> Result<char, SyntaxError> {
    if character == '\\' {
        rest.next().ok_or(SyntaxError::TrailingBackslash)
    } else {
        Ok(character)
    }
}

fn matches_name(pattern: &NamePattern, name: &str) -> bool {
    matches_all(pattern, name.chars(), |class, character| {
        class.ranges.iter().any(|range| range.contains(&character)) != class.is_negated
    })
}

/// Returns whether `pattern` consumes all `items`. Only the latest `Run` is ever extended, so the
/// time is at most the product of both lengths.
fn matches_all<T, I: Iterator + Clone>(
    pattern: &[Wildcard<T>],
    mut items: I,
    accepts: impl Fn(&T, I::Item) -> bool,
) -> bool {
    let mut position = 0;
    let mut after_run = None;
    loop {
        let has_advanced = match pattern.get(position) {
            Some(Wildcard::Run) => {
                after_run = Some((position + 1, items.clone()));
                true
            }
            Some(Wildcard::Single(single)) => {
                items.next().is_some_and(|item| accepts(single, item))
            }
            None if items.next().is_none() => return true,
            None => false,
        };
        if has_advanced {
            position += 1;
            continue;
        }

        // Let the run take one more item, and try the rest of the pattern again.
        let Some((resume_at, remaining)) = &mut after_run else { return false };
        if remaining.next().is_none() {
            return false;
        }
        position = *resume_at;
        items = remaining.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(file: &str, path: &str) -> Verdict {
        let names = Vec::from_iter(path.split('/').map(str::to_owned));
        file.parse::<IgnoreFile>().unwrap().judge(&names)
    }

    #[test]
    fn patterns_follow_dockers_rules() {
        // Each row has a file, the paths that it excludes, and the paths that it keeps.
        for (file, excluded, included) in [
            ("target", "target target/a/b", "src/target targets"),
            ("/a/./x/../b/", "a/b a/b/c", "a a/x"),
            ("*.md", "a.md .md a.md/b", "docs/a.md a.mdx"),
            ("*/tmp?", "a/tmp1 a/tmpé/b", "tmp1 a/tmp a/b/tmp1"),
            ("**/*.go", "a.go a/b/c.go", "a.gox"),
            ("**.log", "a.log a/b/c.log", "log"),
            ("a/**/z", "a/z a/b/z/c a/b/c/z", "a a/bz b/a/z"),
            ("a/**", "a/b a/b/c", "a"),
            ("**", "a .b/c", ""),
            ("*.py[cod]\n[^a-c]x", "a.pyc a.pyd dx", "a.py a.pyx bx"),
            ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md"),
            ("*\n! src", "a", "src src/a"),
            ("\u{feff}a\r\n# b\n\n  c  \n.\n../d", "a c", "# b d"),
        ] {
            for path in excluded.split_whitespace() {
                assert_ne!(judge(file, path), Verdict::Included, "{file:?} {path}");
            }
            for path in included.split_whitespace() {
                assert_eq!(judge(file, path), Verdict::Included, "{file:?} {path}");
            }
        }
    }

    #[test]
    fn excluded_directory_is_read_only_for_a_later_exception() {
        let file = "!**/early\ndata\nvendor\n!vendor/*/keep";

        assert_eq!(judge(file, "data"), Verdict::Excluded);
        assert_eq!(judge(file, "vendor/a"), Verdict::ExcludedWithExceptions);
        assert_eq!(judge(file, "vendor/a/b"), Verdict::Excluded);
        assert_eq!(judge(file, "vendor/a/keep"), Verdict::Included);
    }

    #[cfg(unix)]
    #[test]
    fn backslash_escapes_a_wildcard() {
        assert_eq!(judge(r"\[id\]\*", "[id]*"), Verdict::Excluded);
        assert_eq!(judge(r"\[id\]\*", "[id]x"), Verdict::Included);
    }

    #[test]
    fn invalid_pattern_names_its_line() {
        for pattern in ["!", "[a", "[]", "[a-]"] {
            let error = format!("a\n{pattern}").parse::<IgnoreFile>().unwrap_err();
            assert_eq!((error.line, error.pattern.as_str()), (2, pattern));
        }
    }
}
