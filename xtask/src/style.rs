//! Checks the rules of style in `CONTRIBUTING.md` for which rustfmt and clippy have no setting.
//!
//! The checks read text, and rely on rustfmt's layout. A parser would not see the code inside
//! macros such as `select!`.

use std::fmt;

use anyhow::{Result, ensure};

use crate::sources;

/// The column at which rustfmt ends the code.
const COLUMNS_MAX: usize = 100;
/// A function needs paragraphs if its body has this many lines, and [`SEVERAL_STATEMENTS`].
const LONG_BODY_LINES: usize = 30;
/// A function with fewer statements is usually one table or one `match`.
const SEVERAL_STATEMENTS: usize = 6;

/// A broken rule. Displays as the remedy.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Violation {
    WideComment,
    TupleAssignment,
    FilterAsCondition,
    ForEach,
    NoParagraphs,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::WideComment => "wrap the comment at column 100",
            Self::TupleAssignment => "assign one variable at a time",
            Self::FilterAsCondition => "use `if` instead of a filter that ignores its value",
            Self::ForEach => "use a loop instead of `for_each`",
            Self::NoParagraphs => "separate the steps of this function with blank lines",
        })
    }
}

/// `cargo xtask style`: checks all Rust files that Git does not ignore.
///
/// # Errors
/// Fails with a list of all violations, or if a file cannot be read.
pub fn run() -> Result<()> {
    let mut report = String::new();
    for (name, source) in sources::read(&["*.rs"])? {
        for (line, violation) in violations(&source) {
            report += &format!("\n  {name}:{line}: {violation}");
        }
    }

    ensure!(report.is_empty(), "the rules of style in CONTRIBUTING.md are violated:{report}");
    println!("the rules of style hold");
    Ok(())
}

/// Returns the violations in a file, with their line numbers.
fn violations(source: &str) -> Vec<(usize, Violation)> {
    let lines = Vec::from_iter(source.lines());

    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        if let Some(violation) = check_line(line, &lines[index + 1..]) {
            found.push((index + 1, violation));
        }
    }
    found
}

fn check_line(line: &str, following: &[&str]) -> Option<Violation> {
    if line.trim_start().starts_with("//") {
        return is_wide_comment(line).then_some(Violation::WideComment);
    }

    // Every second part lies between quotes.
    let code = String::from_iter(line.trim_start().split('"').step_by(2));

    // `for_each(drop)` is the usual way to exhaust an iterator.
    let has_for_each = code.contains(".for_each(") && !code.contains(".for_each(drop)");

    if has_for_each || code.contains(".try_for_each(") {
        Some(Violation::ForEach)
    } else if code.contains(".filter(|_|") || code.contains(".filter(move |_|") {
        Some(Violation::FilterAsCondition)
    } else if assigns_tuple(&code, following) {
        Some(Violation::TupleAssignment)
    } else if function_body(line, following).is_some_and(lacks_paragraphs) {
        Some(Violation::NoParagraphs)
    } else {
        None
    }
}

/// Returns whether a comment is too wide and can be wrapped, unlike a URL or the row of a table.
fn is_wide_comment(line: &str) -> bool {
    let text = line.trim_start_matches([' ', '/', '!']);
    let can_wrap = text.contains(' ') && !text.starts_with('|');
    can_wrap && line.chars().count() > COLUMNS_MAX
}

/// Returns whether `code` begins a statement such as `let (a, b) = (x, y);`.
fn assigns_tuple(code: &str, following: &[&str]) -> bool {
    let statement = code.strip_prefix("let ").unwrap_or(code);
    let Some(rest) = statement.strip_prefix('(') else { return false };
    let Some((names, value)) = rest.split_once(") =") else { return false };

    // A pattern such as `(Some(a), Some(b))` tests several values at once.
    if names.contains(char::is_uppercase) || names.contains('[') {
        return false;
    }

    // rustfmt moves a long value to the next line.
    let value = match following.first() {
        Some(next) if value.is_empty() => next.trim(),
        _ => value.trim(),
    };
    begins_tuple(value)
}

/// Tells the start of a tuple from an expression such as `(0..9).partition(…)`.
fn begins_tuple(value: &str) -> bool {
    let Some(elements) = value.strip_prefix('(') else { return false };

    let mut depth = 0;
    for character in elements.chars() {
        match character {
            ',' if depth == 0 => return true,
            ')' if depth == 0 => return false,
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    true
}

/// Returns the lines between the braces, if `line` begins a function that has a body.
fn function_body<'a>(line: &str, following: &'a [&'a str]) -> Option<&'a [&'a str]> {
    if !line.split(' ').any(|word| word == "fn") {
        return None;
    }

    let mut signature = std::iter::once(line).chain(following.iter().copied()).enumerate();
    let (start, last) = signature.find(|(_, part)| part.ends_with(['{', '}', ';']))?;
    if !last.ends_with('{') {
        return None;
    }

    let closing = format!("{}}}", " ".repeat(indentation(line)));
    let end = following.iter().position(|line| *line == closing)?;
    following.get(start..end)
}

fn lacks_paragraphs(body: &[&str]) -> bool {
    if body.len() < LONG_BODY_LINES || body.contains(&"") {
        return false;
    }

    let outermost = body.iter().filter(|line| indentation(line) == indentation(body[0]));
    let statements = outermost.filter(|line| line.trim_start().starts_with(char::is_alphabetic));
    statements.count() >= SEVERAL_STATEMENTS
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_packed_statements() {
        for (source, violation) in [
            ("let (a, mut b) = (f(1, 2), 3);", Violation::TupleAssignment),
            ("(self.a, self.b) =\n    (1, 2);", Violation::TupleAssignment),
            ("let (a, b) = (\n    1,\n    2,\n);", Violation::TupleAssignment),
            ("let ((a, b), c) = (pair(), 3);", Violation::TupleAssignment),
            ("let task = task.filter(|_| is_ready);", Violation::FilterAsCondition),
            ("roles.filter(move |_| is_ready)", Violation::FilterAsCondition),
            ("tasks.iter().try_for_each(stop)?;", Violation::ForEach),
        ] {
            assert_eq!(violations(source), [(1, violation)], "{source}");
        }
    }

    #[test]
    fn accepts_patterns_and_returned_tuples() {
        for source in [
            "let (sender, receiver) = channel();",
            "let (Some(a), Some(b)) = (a, b) else { return };",
            "let (even, odd) = (0..max(1, 2)).partition(is_even);",
            "tasks.extract_if(.., has_ended).for_each(drop);",
            "(a, b) => (b, a),",
            "// Not `tasks.for_each(stop)`.",
        ] {
            assert_eq!(violations(source), [], "{source}");
        }
    }

    #[test]
    fn finds_wide_comments_that_can_be_wrapped() {
        let word = "é".repeat(95);
        assert_eq!(violations(&format!("// a {word}")), []);
        assert_eq!(violations(&format!("/// a {word}")), [(1, Violation::WideComment)]);

        assert_eq!(violations(&format!("//! | a | {word} |")), []);
        assert_eq!(violations(&format!("// https://{word}")), []);
    }

    #[test]
    fn finds_long_function_without_paragraphs() {
        let check = |body: String| violations(&format!("pub fn f(\n    a: u8,\n) {{\n{body}}}"));
        let steps = |count| "    step();\n".repeat(count);

        assert_eq!(check(steps(30)), [(1, Violation::NoParagraphs)]);
        assert_eq!(check(steps(29)), []);
        assert_eq!(check(steps(15) + "\n" + &steps(15)), []);

        let arms = "        A => 1,\n".repeat(30);
        assert_eq!(check(format!("    match a {{\n{arms}    }}\n")), []);
    }
}
