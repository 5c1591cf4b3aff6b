//! Checks that no top module of the app scheduler's core imports itself through other modules. A
//! reader can then begin with any module, and needs only the modules below it.
//!
//! The check reads text, for the reasons that `style` gives.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::Result;

use crate::sources::{self, ends_name};

const SOURCES: &str = "frameworks/apps/core/src/";

/// The top modules that each top module imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

pub(super) fn violations() -> Result<Vec<String>> {
    let mut files = BTreeMap::new();
    for (name, source) in sources::read(&[SOURCES])? {
        files.insert(name.trim_start_matches(SOURCES).to_owned(), source);
    }

    let violation = shortest_cycle(&imports(&files)).map(|cycle| {
        format!(
            "the modules in {SOURCES} import each other: {}; move what they share into a module below them",
            cycle.join(" -> ")
        )
    });
    Ok(Vec::from_iter(violation))
}

/// Reads the sources by their paths. A name that `lib.rs` exports counts for its module.
fn imports(files: &BTreeMap<String, String>) -> Imports<'_> {
    let mut modules = BTreeMap::from_iter(files.keys().map(|path| (top_of(path), top_of(path))));
    for export in files.get("lib.rs").into_iter().flat_map(|root| paths_after("pub use ", root)) {
        if let Some(module) = modules.get(export[0]).copied() {
            modules.extend(export.into_iter().map(|name| (name, module)));
        }
    }

    let mut imports = Imports::new();
    for (path, source) in files.iter().filter(|(path, _)| *path != "lib.rs") {
        let root_by_super = "super::".repeat(path.split('/').count());
        let paths = [paths_after("crate::", source), paths_after(&root_by_super, source)].concat();
        let used = paths.iter().flatten().filter_map(|name| modules.get(name).copied());
        imports.entry(top_of(path)).or_default().extend(used.filter(|own| *own != top_of(path)));
    }
    imports
}

fn top_of(path: &str) -> &str {
    path.split(['/', '.']).next().unwrap_or(path)
}

/// Returns the names that follow each `prefix` in the code before a file's unit tests. After
/// `crate::` or `super::`, these are the first names of the paths.
fn paths_after<'a>(prefix: &str, source: &'a str) -> Vec<Vec<&'a str>> {
    let code = sources::without_tests(source);

    let mut paths = Vec::new();
    for (index, _) in code.match_indices(prefix) {
        let line = code[..index].rsplit('\n').next().unwrap_or_default();
        if line.trim_start().starts_with("//") {
            continue;
        }

        let rest = &code[index + prefix.len()..];
        let is_list = rest.starts_with('{') || !prefix.ends_with("::");
        let end = if is_list { rest.find(';') } else { rest.find(ends_name) };
        let names = rest[..end.unwrap_or(rest.len())].split(ends_name);
        paths.push(names.filter(|name| !name.is_empty()).collect());
    }
    paths
}

/// Returns a cycle, whose first module is also its last.
fn shortest_cycle<'a>(imports: &Imports<'a>) -> Option<Vec<&'a str>> {
    let cycle_of = |start: &'a str| {
        let mut seen = BTreeSet::new();
        let mut chains = VecDeque::from([vec![start]]);
        while let Some(chain) = chains.pop_front() {
            for next in imports.get(chain.last()?).into_iter().flatten() {
                let longer = [&chain[..], &[*next]].concat();
                if *next == start {
                    return Some(longer);
                }
                if seen.insert(next) {
                    chains.push_back(longer);
                }
            }
        }
        None
    };
    imports.keys().copied().filter_map(cycle_of).min_by_key(Vec::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycle_with(path: &str, source: &str) -> Option<String> {
        let files = [
            ("lib.rs", "pub use plan::{\n    Action, Plan,\n};\npub use mezzo_toolkit::Offer;"),
            ("plan.rs", "use crate::store::Store;"),
            ("store.rs", ""),
            ("timers.rs", "use crate::Plan;"),
            (path, source),
        ];
        let files = files.map(|(path, source)| (path.to_owned(), source.to_owned())).into();
        shortest_cycle(&imports(&files)).map(|cycle| cycle.join(" "))
    }

    #[test]
    fn finds_each_way_to_import_a_module() {
        for (path, source) in [
            ("store.rs", "use crate::plan::Plan;"),
            ("store.rs", "use crate::{\n    Offer, Action,\n};"),
            ("store.rs", "use super::Plan;"),
            ("store/table.rs", "fn put(plan: &crate::Plan) {}"),
            ("store/table.rs", "use super::super::plan;"),
        ] {
            assert_eq!(cycle_with(path, source).as_deref(), Some("plan store plan"), "{source}");
        }

        let indirect = cycle_with("store.rs", "use crate::timers::Timer;");
        assert_eq!(indirect.as_deref(), Some("plan store timers plan"));
    }

    #[test]
    fn allows_comments_tests_and_inner_modules_with_the_same_name() {
        for source in [
            "/// See [`Plan`](crate::Plan).",
            "#[cfg(test)]\nmod tests { use crate::Plan; }",
            "use super::plan::Step;",
            "use crate::store::plan;",
        ] {
            assert_eq!(cycle_with("store/table.rs", source), None, "{source}");
        }
    }
}
