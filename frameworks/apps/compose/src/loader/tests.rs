use std::fs;

use tempfile::TempDir;

use super::*;
use crate::{KeyMessage, Options, translate};

/// A directory with files. The first file is the project's Compose file.
struct Checkout {
    directory: TempDir,
    documents: Vec<Value>,
}

impl Checkout {
    fn with(files: &[(&str, &str)]) -> Checkout {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Checkout { directory, documents: yaml_documents(files[0].1).unwrap() }
    }

    /// Loads the project with the variable `OUTER`.
    #[track_caller]
    fn assert_loads(self, expected: &str) {
        let report = Report::default();
        let variables = [("OUTER".to_owned(), "outer".to_owned())].into();
        let context = FileContext { directory: PathName::new("."), variables: &variables };
        let documents = self.documents.into_iter().map(|value| Document::new(value, None));

        let project =
            Loader::new(self.directory.path(), &report).load(documents.collect(), &context);
        assert_eq!(report.finish().errors.first(), None);
        assert_eq!(project, yaml_documents(expected).unwrap().pop());
    }

    fn translate(&self) -> crate::Translation {
        let options = Options { directory: self.directory.path().to_owned(), ..Options::default() };
        translate(self.documents.clone(), &options)
    }

    /// Returns the project's only error.
    #[track_caller]
    fn error(&self) -> String {
        let errors =
            Vec::from_iter(self.translate().messages.errors.iter().map(KeyMessage::to_string));
        assert_eq!(errors.len(), 1, "{errors:?}");
        errors.concat()
    }
}

#[test]
fn interpolates_each_document_once_before_merging() {
    let file = "services: {a: {volumes: ['./a:/$OUTER'], command: $$OUTER}}\n---\n\
                services: {a: {volumes: ['./b:/outer']}}";
    Checkout::with(&[("compose.yaml", file)])
        .assert_loads("services: {a: {volumes: ['./b:/outer'], command: $OUTER}}");
}

#[test]
fn tags_remove_and_replace_earlier_settings() {
    let file = r"
services:
  a: {ports: [1], expose: [1], depends_on: [b, c], user: !override a}
  b: {image: b}
---
services:
  a: {ports: !override [2, !reset 3], expose: !reset [], depends_on: {b: !reset null}}
  b: !reset
";
    Checkout::with(&[("compose.yaml", file)]).assert_loads(
        "services: {a: {ports: [2], user: a, \
         depends_on: {c: {condition: service_started, required: 'true'}}}}",
    );
}

#[test]
fn extended_service_keeps_the_paths_of_its_own_file() {
    let file = "services: {a: {extends: b, ports: !reset []}, \
                b: {extends: {file: lib/b.yaml, service: b}, env_file: b.env}}";
    let middle = "services: {b: {extends: {file: c/c.yaml, service: c}, ports: [1]}, unused: }";
    let inner = "services: {c: {env_file: c.env, volumes: ['../../data:/a', 'named:/b', /c]}}";

    let shared = "env_file: [./lib/c/c.env, b.env], volumes: ['./data:/a', 'named:/b', /c]";
    Checkout::with(&[("compose.yaml", file), ("lib/b.yaml", middle), ("lib/c/c.yaml", inner)])
        .assert_loads(&format!("services: {{a: {{{shared}}}, b: {{{shared}, ports: [1]}}}}"));
}

#[test]
fn included_project_has_its_own_directory_and_variables() {
    let included = r"
name: other
secrets: {a: {file: key}, b: {environment: INNER}}
services:
  db:
    image: $OUTER-$INNER
    environment: [INNER, UNSET]
    volumes: ['.:/a', {type: bind, source: data, target: /b}, '~/c:/c']
";
    Checkout::with(&[
        ("compose.yaml", "include: [db/compose.yaml]\nservices: {db: {user: '${INNER:-unset}'}}"),
        ("db/compose.yaml", included),
        ("db/.env", "OUTER=inner\nINNER=inner"),
    ])
    .assert_loads(
        r"
secrets: {a: {file: ./db/key}, b: {content: inner}}
services:
  db:
    image: outer-inner
    user: unset
    environment: [INNER=inner, UNSET]
    volumes: ['./db:/a', {type: bind, source: ./db/data, target: /b}, '~/c:/c']
",
    );
}

#[test]
fn include_can_name_several_files_a_directory_and_variables() {
    let file = "include: [{path: [a/a.yaml, b.yaml], project_directory: ../up, env_file: tag.env}]";
    Checkout::with(&[
        ("compose.yaml", file),
        ("a/a.yaml", "services: {a: {image: a, volumes: ['./a:/a']}}"),
        ("b.yaml", "services: {a: {image: $TAG}}"),
        ("tag.env", "TAG=b"),
    ])
    .assert_loads("services: {a: {image: b, volumes: ['../up/a:/a']}}");
}

#[test]
fn file_can_be_included_twice() {
    Checkout::with(&[
        ("compose.yaml", "include: [a/a.yaml, shared.yaml]"),
        ("a/a.yaml", "include: [../shared.yaml]"),
        ("shared.yaml", "services: {a: {volumes: ['./a:/a']}}"),
    ])
    .assert_loads("services: {a: {volumes: ['./a:/a']}}");
}

#[test]
fn refuses_references_that_cannot_be_resolved() {
    for (file, expected) in [
        ("include: [loop.yaml]", "./loop.yaml: include[0]: forms the cycle ./loop.yaml ->"),
        ("services: {a: {extends: b}, b: {extends: a}}", "forms the cycle a -> b -> a"),
        ("services: {a: {extends: b}}", "services.a.extends: the file has no service 'b'"),
        ("services: {a: {extends: {file: a.yaml}}}", "services.a.extends.service: is missing"),
        ("services: {a: {extends: {file: 'git@a:b', service: a}}}", "git@a:b is remote"),
        ("include: ['oci://a/b']", "oci://a/b is remote"),
        ("include: [missing.yaml]", "include[0]: could not read"),
        ("include: [{env_file: a}]", "include[0].path: must name a Compose file"),
        ("include: [list.yaml]", "./list.yaml must be a mapping"),
        ("include: [a.yaml, b.yaml]", "include[1]: defines services.a differently"),
    ] {
        let checkout = Checkout::with(&[
            ("compose.yaml", file),
            ("loop.yaml", "include: [loop.yaml]"),
            ("list.yaml", "[]"),
            ("a.yaml", "services: {a: {image: a}}"),
            ("b.yaml", "services: {a: {image: b}}"),
        ]);
        let error = checkout.error();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn limits_references_depth_and_size() {
    let includes = |name: &str, count| format!("include: [{}]", vec![name; count].join(", "));
    let chain = (0..=DEPTH_MAX).map(|index| format!("  s{index}: {{extends: s{}}}\n", index + 1));
    let large = format!("x-text: {}", "a".repeat(BYTES_MAX / 256));

    for (file, expected) in [
        (includes("empty.yaml", REFERENCES_MAX + 1), "references to files"),
        (format!("services:\n{}", String::from_iter(chain)), "levels deep"),
        (includes("large.yaml", 256), "MiB"),
    ] {
        let files = [("compose.yaml", &*file), ("empty.yaml", ""), ("large.yaml", &large)];
        let error = Checkout::with(&files).error();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn translation_has_the_last_name_the_files_and_inherited_warnings() {
    let checkout = Checkout::with(&[
        (
            "compose.yaml",
            "name: a\nservices: {a: {extends: {file: b.yaml, service: b}}}\n---\nname: b",
        ),
        ("b.yaml", "services: {b: {image: b, labels: {key: $KEY}}}"),
        (".env", "KEY=hunter2"),
    ]);
    let translation = checkout.translate();

    assert_eq!(translation.group.as_str(), "/b");
    assert_eq!(translation.referenced_files, [checkout.directory.path().join("b.yaml")]);
    assert_eq!(translation.messages.warnings.first().unwrap().path, "services.a.labels.key");
}
