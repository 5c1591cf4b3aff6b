//! Runs the examples in doc comments, which nextest cannot run.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::metadata::Metadata;
use crate::nextest::Report;
use crate::{cargo, scope};

/// Runs the examples of all crates, and adds them to `report`. Prints rustdoc's output only after a
/// failure.
///
/// # Errors
/// When an example does not compile or fails.
pub fn run(report: &mut Report) -> Result<()> {
    let metadata = Metadata::read()?;
    let mut crates = Vec::new();
    for package in &metadata.packages {
        let Some(library) = package.library().filter(|library| library.doctest) else { continue };
        let sources = library.src_path.parent().context("a library has no directory")?;
        if may_have_examples(sources)? {
            crates.push(package.name.as_str());
        }
    }
    println!("$ cargo test --doc, in {}", crates.join(", "));

    let mut test = cargo::command(["test", "--locked", "--doc", "--no-fail-fast", "--quiet"]);
    test.args(scope::with_companions(&metadata, crates));
    let output = test.output().context("cannot start cargo")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    report.add_passed_doctests(passed_count(&stdout));

    if !output.status.success() {
        eprintln!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    }
    ensure!(output.status.success(), "`cargo test --doc` ended with {}", output.status);
    Ok(())
}

/// Searches the Rust files below `path`. Starting rustdoc for each crate would take longer than the
/// examples themselves.
fn may_have_examples(path: &Path) -> Result<bool> {
    let context = || format!("cannot read {}", path.display());
    if path.extension().is_some_and(|extension| extension == "rs") {
        return Ok(has_example(&std::fs::read_to_string(path).with_context(context)?));
    }

    if path.is_dir() {
        for entry in std::fs::read_dir(path).with_context(context)? {
            if may_have_examples(&entry.with_context(context)?.path())? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether the doc comments of `source` include a file, or have a block that is not text.
fn has_example(source: &str) -> bool {
    let mut is_in_text = false;
    for line in source.lines().map(str::trim) {
        if line.contains("[doc = include_str!") {
            return true;
        }
        let Some(comment) = line.strip_prefix("///").or(line.strip_prefix("//!")) else { continue };
        match comment.trim().strip_prefix("```") {
            Some("text") => is_in_text = true,
            Some(_) if is_in_text => is_in_text = false,
            Some(_) => return true,
            None if !is_in_text && comment.starts_with("     ") => return true,
            None => {}
        }
    }
    false
}

/// Adds up the lines such as `test result: ok. 3 passed; 0 failed; …`.
fn passed_count(output: &str) -> usize {
    let results = output.lines().filter_map(|line| line.strip_prefix("test result: "));
    results.filter_map(|result| result.split(' ').nth(1)?.parse::<usize>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_kind_of_example_but_not_text() {
        let text = "//! ```text\n//!       a diagram\n//! ```\n";
        assert!(!has_example(text));

        let examples = ["/// ```", "/// ```no_run", "///     run();", "#[doc = include_str!(A)]"];
        for example in examples {
            assert!(has_example(&format!("{text}    {example}\n")), "{example}");
        }
    }

    #[test]
    fn counts_passed_examples_of_all_crates() {
        let output =
            "..\ntest result: ok. 2 passed; 0 failed\ntest result: FAILED. 7 passed; 1 failed";
        assert_eq!(passed_count(output), 9);
    }
}
