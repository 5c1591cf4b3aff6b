//! Checks links. Reads the built HTML, because the Markdown does not contain the anchors that
//! mdBook generates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::between;

/// Checks the relative links and images of `pages`. Returns the other files of `repository` that
/// the pages refer to, which the caller must copy into `site`. Links to other sites are not
/// checked.
///
/// # Errors
/// When links are broken. The error lists all of them.
pub fn check(repository: &Path, site: &Path, pages: &[&Path]) -> Result<BTreeSet<PathBuf>> {
    let mut contents = BTreeMap::new();
    for page in pages.iter().map(|page| page.with_extension("html")) {
        let html = std::fs::read_to_string(site.join(&page))
            .with_context(|| format!("mdBook did not write {page:?}"))?;
        let main = between(&html, "<main>", "</main>").next();
        let main = main.with_context(|| format!("{page:?} has no <main> element"))?;
        contents.insert(page, main.to_owned());
    }

    let mut files = BTreeSet::new();
    let mut broken = Vec::new();
    for (page, html) in &contents {
        let links = between(html, " href=\"", "\"").chain(between(html, " src=\"", "\""));
        for link in links.filter(|link| !link.contains(':')) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let problem = match resolve(page, path) {
                None => "is outside the repository",
                Some(target) => match contents.get(&target) {
                    Some(html) if has_anchor(html, anchor) => continue,
                    Some(_) => "has no matching heading",
                    None if repository.join(&target).is_file() => {
                        files.insert(target);
                        continue;
                    }
                    None => "is neither a file nor a page in docs/SUMMARY.md",
                },
            };
            broken.push(format!("{}: {link} {problem}", page.with_extension("md").display()));
        }
    }

    ensure!(broken.is_empty(), "broken links:\n  {}", broken.join("\n  "));
    Ok(files)
}

fn has_anchor(html: &str, anchor: &str) -> bool {
    anchor.is_empty() || html.contains(&format!(" id=\"{anchor}\""))
}

/// Resolves a link on `page` to a path relative to the site's root. Returns `None` if the link
/// points outside the site.
pub fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    if link.is_empty() {
        return Some(page.to_owned());
    }

    let mut path = page.parent()?.to_owned();
    for component in Path::new(link).components() {
        match component {
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            Component::ParentDir => path = path.parent()?.to_owned(),
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cargo;
    use crate::docs::write;

    fn check_link(link: &str) -> Result<BTreeSet<PathBuf>> {
        let site = tempfile::tempdir()?;
        let html = format!(r#"<main><h1 id="top"></h1><a href="{link}"></a></main>"#);
        write(&site.path().join("docs/a.html"), html)?;
        check(cargo::root(), site.path(), &[Path::new("docs/a.md")])
    }

    #[test]
    fn accepts_existing_pages_anchors_and_files() {
        for link in ["#top", "a.html", "../docs/a.html#top", "https://example.org"] {
            assert!(check_link(link).expect(link).is_empty());
        }
        assert_eq!(check_link("../LICENSE").unwrap(), ["LICENSE".into()].into());
    }

    #[test]
    fn rejects_missing_pages_anchors_and_files() {
        for link in ["#to", "b.html", "a.html#end", "../missing.rs", "../../LICENSE"] {
            assert!(check_link(link).expect_err(link).to_string().contains(link));
        }
    }
}
