//! Checks that renaming a field or a variant changes no format of the schedulers' records.
//!
//! [`LIST`] has the names with which each of their types is stored. The samples of records cannot
//! replace it, because they lack the variants of rare states.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ExprLit, Fields, Ident, Item, Lit, Meta, MetaNameValue, Token};

use crate::{cargo, sources};

/// Each line has a file, a type, and the stored names of that type.
const LIST: &str = "tests/conformance/records/names.txt";
/// Git's patterns for the checked files. The manual defines the names of APIs and of packages.
const FILES: [&str; 10] = [
    "frameworks/*/core/src/*.rs",
    "frameworks/apps/volumes/src/*.rs",
    "frameworks/instances/src/*.rs",
    "frameworks/journal/src/*.rs",
    "frameworks/toolkit/src/*.rs",
    "router/protocol/src/comparison.rs",
    "router/protocol/src/route.rs",
    ":!frameworks/services/core/src/api.rs",
    ":!frameworks/services/core/src/package.rs",
    ":!frameworks/services/core/src/package",
];
/// The options of serde with which a type changes the names or the nesting of all its parts.
const LAYOUT_OPTIONS: [&str; 4] = ["rename_all", "tag", "content", "untagged"];

/// The stored names, by file and type.
type Names = BTreeMap<(String, String), BTreeSet<String>>;

pub(super) fn violations() -> Result<Vec<String>> {
    let mut found = Names::new();
    for (name, source) in sources::read(&FILES)? {
        found.extend(names_in(&name, &source).with_context(|| format!("cannot parse {name}"))?);
    }

    let list = std::fs::read_to_string(cargo::root().join(LIST))
        .with_context(|| format!("cannot read {LIST}"))?;
    Ok(compare(&parse_list(&list), &found))
}

fn parse_list(list: &str) -> Names {
    let parse_line = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_owned);
        Some(((words.next()?, words.next()?), words.collect()))
    };
    list.lines().filter_map(parse_line).collect()
}

fn compare(listed: &Names, found: &Names) -> Vec<String> {
    let gone = missing(listed, found).map(|names| {
        format!(
            "stored names are gone: `{names}`; keep them with `#[serde(rename)]`. Change {LIST} \
             only if the type has moved, or if you add a migration"
        )
    });
    let new = missing(found, listed).map(|names| format!("add to {LIST}: `{names}`"));
    gone.chain(new).collect()
}

/// Returns the names of `all` that are not in `others`, as lines of the list.
fn missing(all: &Names, others: &Names) -> impl Iterator<Item = String> {
    all.iter().filter_map(|(key @ (file, type_name), names)| {
        let is_missing = |name: &&String| others.get(key).is_none_or(|own| !own.contains(*name));
        let names = Vec::from_iter(names.iter().filter(is_missing).map(String::as_str));
        (!names.is_empty()).then(|| format!("{file} {type_name} {}", names.join(" ")))
    })
}

fn names_in(file: &str, source: &str) -> syn::Result<Names> {
    let mut found = Names::new();
    for item in syn::parse_file(source)?.items {
        let (attributes, type_name, mut names) = match item {
            Item::Struct(item) => (item.attrs, item.ident, field_names(&item.fields)),
            Item::Enum(item) => (item.attrs, item.ident, variant_names(&item.variants)),
            _ => continue,
        };

        let has = |attribute: &str, name: &str| option(&attributes, attribute, name).is_some();
        let is_stored_as_other_type = has("serde", "try_from") || has("serde", "transparent");
        if has("derive", "Deserialize") && !is_stored_as_other_type {
            names.extend(LAYOUT_OPTIONS.iter().filter_map(|name| {
                option(&attributes, "serde", name).map(|value| format!("{name}({value})"))
            }));
            found.insert((file.to_owned(), type_name.to_string()), names);
        }
    }
    Ok(found)
}

fn variant_names(variants: &Punctuated<syn::Variant, Token![,]>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for variant in variants {
        if let Some(name) = stored_name(&variant.ident, &variant.attrs) {
            let fields = field_names(&variant.fields);
            names.extend(fields.iter().map(|field| format!("{name}.{field}")));
            names.insert(name);
        }
    }
    names
}

fn field_names(fields: &Fields) -> BTreeSet<String> {
    fields.iter().filter_map(|field| stored_name(field.ident.as_ref()?, &field.attrs)).collect()
}

/// Returns `None` for a field or variant whose name is not stored.
fn stored_name(name: &Ident, attributes: &[Attribute]) -> Option<String> {
    let serde = |name: &str| option(attributes, "serde", name);
    let is_stored = serde("skip").is_none() && serde("flatten").is_none();
    is_stored.then(|| serde("rename").unwrap_or_else(|| name.to_string()))
}

/// Returns the value of `#[attribute(name = "value")]`, which is empty for `#[attribute(name)]`.
fn option(attributes: &[Attribute], attribute: &str, name: &str) -> Option<String> {
    let lists = attributes.iter().filter(|own| own.path().is_ident(attribute));
    let parser = Punctuated::<Meta, Token![,]>::parse_terminated;
    let mut options = lists.flat_map(|list| list.parse_args_with(parser)).flatten();

    match options.find(|own| own.path().segments.last().is_some_and(|last| last.ident == name))? {
        Meta::NameValue(MetaNameValue {
            value: Expr::Lit(ExprLit { lit: Lit::Str(text), .. }),
            ..
        }) => Some(text.value()),
        _ => Some(String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations_of(variants: &str) -> Vec<String> {
        let source = format!("#[derive(serde::Deserialize)] enum Goal {{ {variants} }}");
        let listed = parse_list("a.rs Goal Kept Kept.since Running");
        compare(&listed, &names_in("a.rs", &source).unwrap())
    }

    #[test]
    fn renamed_variant_or_field_must_keep_its_stored_name() {
        for (variants, gone) in [
            ("Runs, Kept { since: u64 }", "gone: `a.rs Goal Running`"),
            ("Running, Kept { time: u64 }", "gone: `a.rs Goal Kept.since`"),
        ] {
            assert!(violations_of(variants)[0].contains(gone), "{variants}");
        }

        let renamed = r#"#[serde(rename = "Running")] Runs, Kept { since: u64 }"#;
        assert_eq!(violations_of(renamed), [""; 0]);
    }

    #[test]
    fn new_field_must_be_listed_if_it_is_stored() {
        let stored = violations_of("Running, Kept { since: u64, by: u64 }");
        assert_eq!(stored, [format!("add to {LIST}: `a.rs Goal Kept.by`")]);

        let skipped = violations_of("Running, Kept { since: u64, #[serde(skip)] by: u64 }");
        assert_eq!(skipped, [""; 0]);
    }
}
