//! Checks the pages that error messages, comments and configuration files name.

use anyhow::{Result, ensure};

use crate::cargo;

/// Checks that each path `docs/SECTION/PAGE.md` in a file of the repository `is_page`.
///
/// # Errors
/// When files name other paths. The error lists all of them.
pub fn check(is_page: impl Fn(&str) -> bool) -> Result<()> {
    let mut git = cargo::in_workspace("git");
    git.args(["ls-files", "-z"]);

    let mut unknown = Vec::new();
    for file in cargo::read(git)?.split_terminator('\0') {
        // Pictures and other binary files name no page.
        let Ok(text) = std::fs::read_to_string(cargo::root().join(file)) else { continue };
        let missing = find(&text).filter(|path| !is_page(path));
        unknown.extend(missing.map(|path| format!("{file}: {path}")));
    }
    ensure!(unknown.is_empty(), "files name missing pages:\n  {}", unknown.join("\n  "));
    Ok(())
}

fn find(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/").filter_map(|(start, _)| {
        let is_of_path =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/-.".contains(c);
        let path = text[start..].split(|c| !is_of_path(c)).next()?.trim_end_matches('.');
        (path.split('/').count() == 3 && path.rsplit('.').next() == Some("md")).then_some(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_pages_in_sentences_and_links() {
        let text =
            "see docs/apps/jobs.md. Or (../docs/apps/apps.md#top), not docs/a.md or docs/b/c";
        assert_eq!(Vec::from_iter(find(text)), ["docs/apps/jobs.md", "docs/apps/apps.md"]);
    }
}
