//! The directory and the variables with which a document is read.

use std::path::Path;

use serde_json::Value;

use crate::build;
use crate::path_name::PathName;
use crate::report::Report;
use crate::variables::{Scope, Variables};

pub(crate) struct FileContext<'a> {
    /// The base of the document's relative paths, as the project's first file would name it.
    pub directory: PathName,
    pub variables: &'a Variables,
}

impl FileContext<'_> {
    /// Returns a path of the document as the project's first file would name it. A relative path
    /// stays relative, because the name of its volume must be the same in all checkouts.
    pub fn path(&self, text: &str) -> PathName {
        if text.starts_with(['/', '~']) || Path::new(text).is_absolute() {
            PathName::new(text)
        } else {
            self.directory.join(text)
        }
    }

    /// Replaces the variables in a document, and makes its paths relative to the project.
    pub fn resolve(&self, document: &mut Value, report: &Report) {
        Scope { variables: self.variables, path: "", report }.interpolate(document);
        if self.directory.as_str() == "." {
            return;
        }

        for service in entries(document, "services") {
            for mount in items(service, "volumes") {
                self.rebase_mount(mount);
            }
            for file in items(service, "env_file") {
                self.rebase(if file.is_object() { file.get_mut("path") } else { Some(file) });
            }
            if let Some(build) = service.get_mut("build") {
                self.rebase_build(build);
            }
        }

        for section in ["secrets", "configs"] {
            for content in entries(document, section) {
                self.rebase(content.get_mut("file"));
            }
        }
    }

    /// Inserts the values of the variables that an included project takes by name, and the default
    /// context of its builds. The translation knows only those of the main project.
    pub fn complete_included(&self, project: &mut Value) {
        for service in entries(project, "services") {
            if let Some(environment) = service.get_mut("environment") {
                self.complete_environment(environment);
            }
            if let Some(Value::Object(build)) = service.get_mut("build") {
                build.entry("context").or_insert(self.directory.as_str().into());
                if let Some(arguments) = build.get_mut("args") {
                    self.complete_environment(arguments);
                }
            }
        }

        for section in ["secrets", "configs"] {
            for content in entries(project, section).filter_map(Value::as_object_mut) {
                let name = content.get("environment").and_then(Value::as_str);
                if let Some(value) = name.and_then(|name| self.variables.get(name)) {
                    content.shift_remove("environment");
                    content.insert("content".to_owned(), value.as_str().into());
                }
            }
        }
    }

    fn complete_environment(&self, environment: &mut Value) {
        for item in environment.as_array_mut().into_iter().flatten() {
            if let Some(name) = item.as_str()
                && let Some(value) = self.variables.get(name)
            {
                *item = format!("{name}={value}").into();
            }
        }

        for (name, field) in environment.as_object_mut().into_iter().flatten() {
            if field.is_null() {
                *field = self.variables.get(name).cloned().into();
            }
        }
    }

    fn rebase_mount(&self, mount: &mut Value) {
        if mount["type"] == "bind" {
            self.rebase(mount.get_mut("source"));
        } else if let Some((source, rest)) = mount.as_str().and_then(|text| text.split_once(':'))
            && source.starts_with('.')
        {
            *mount = format!("{}:{rest}", self.path(source)).into();
        }
    }

    fn rebase_build(&self, build: &mut Value) {
        let Value::Object(fields) = build else { return self.rebase_context(build) };
        if let Some(context) = fields.get_mut("context") {
            self.rebase_context(context);
        }

        for context in entries(build, "additional_contexts") {
            self.rebase_context(context);
        }
        for item in items(build, "additional_contexts") {
            if let Some((name, context)) = item.as_str().and_then(|text| text.split_once('='))
                && build::is_path(context)
            {
                *item = format!("{name}={}", self.path(context)).into();
            }
        }
    }

    fn rebase_context(&self, context: &mut Value) {
        if context.as_str().is_some_and(build::is_path) {
            self.rebase(Some(context));
        }
    }

    fn rebase(&self, path: Option<&mut Value>) {
        if let Some(Value::String(text)) = path {
            *text = self.path(text).to_string();
        }
    }
}

/// Returns the values of the mapping at `key`.
fn entries<'a>(parent: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> {
    let mapping = parent.get_mut(key).and_then(Value::as_object_mut);
    mapping.into_iter().flat_map(|fields| fields.values_mut())
}

/// Returns the items of the list at `key`. A single value counts as a list.
fn items<'a>(parent: &'a mut Value, key: &str) -> &'a mut [Value] {
    match parent.get_mut(key) {
        Some(Value::Array(items)) => items,
        Some(value) => std::slice::from_mut(value),
        None => &mut [],
    }
}
