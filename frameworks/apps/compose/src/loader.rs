//! Combines the documents of a project into one, and reads the files that `include` and `extends`
//! name.
//!
//! A function returns `None` after it has reported an error. Loading then ends, because a project
//! with missing parts would cause misleading errors.
//!
//! Paths are relative to the first file. The paths of a service that `extends` copies stay relative
//! to that service's own file. An included project has its own directory and `.env`, and the
//! including file can override its entries. Two included projects must not define one name
//! differently. Remote files are refused.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::context::FileContext;
use crate::document::Document;
use crate::merge::merge;
use crate::node::YamlNode;
use crate::path_name::PathName;
use crate::report::{EXTENSION, Report};
use crate::variables::Variables;
use crate::{env_file, local, yaml_documents};

/// Maximum number of references to files. Hundreds of services can each extend a file.
const REFERENCES_MAX: usize = 1024;
/// Maximum length of a chain of `include` and `extends`, which bounds the recursion.
const DEPTH_MAX: usize = 32;
/// Maximum size of all that `include` and `extends` read and copy, as JSON. Repeated references
/// could otherwise fill the memory.
const BYTES_MAX: usize = 16 << 20;

pub(crate) struct Loader<'a> {
    /// The directory of the project's first file.
    directory: &'a Path,
    report: &'a Report,
    /// The file of each reference so far.
    files: Vec<PathBuf>,
    /// The files and services that are being resolved, from the outside in.
    chain: Vec<String>,
    bytes: usize,
}

/// Returns whether the name of a Compose file is a URL or the address of a Git repository.
pub fn is_remote(name: &str) -> bool {
    name.contains("://") || name.starts_with("git@")
}

impl<'a> Loader<'a> {
    pub fn new(directory: &'a Path, report: &'a Report) -> Loader<'a> {
        Loader { directory, report, files: Vec::new(), chain: Vec::new(), bytes: 0 }
    }

    /// Returns the files that were read, once for each reference.
    pub fn into_files(self) -> Vec<PathBuf> {
        self.files
    }

    /// Merges the documents in their order. The result has no variables, `include` or `extends`.
    pub fn load(&mut self, documents: Vec<Document>, context: &FileContext<'_>) -> Option<Value> {
        let mut project = Value::Null;
        for mut document in documents {
            context.resolve(&mut document.value, self.report);
            self.include(&mut document, context)?;
            self.extend(&mut document, context)?;
            document.merge_into(&mut project, self.report);
        }
        Some(project)
    }

    /// Replaces `include` with the included projects. The document's own settings override them.
    fn include(&mut self, document: &mut Document, context: &FileContext<'_>) -> Option<()> {
        let list = take(&mut document.value, "include");
        let list = YamlNode { value: &list, path: document.locate("include"), report: self.report };

        let mut sections = Map::new();
        for entry in list.items() {
            let project = self.included_project(&entry, context)?;
            import(&mut sections, &project, &entry)?;
        }

        let mut merged = Value::Object(sections);
        document.merge_into(&mut merged, self.report);
        document.value = merged;
        Some(())
    }

    /// Loads an item of `include`, which has its own directory and variables.
    fn included_project(&mut self, entry: &YamlNode<'_>, outer: &FileContext<'_>) -> Option<Value> {
        let mut paths = entry.clone();
        let mut directory = None;
        let mut env_files = Vec::new();
        if entry.value.is_object() {
            paths = entry.get("path");
            directory = entry.get("project_directory").text().map(|text| outer.path(&text));
            env_files = entry.get("env_file").texts();
        }

        let mut documents = Vec::new();
        let names = paths.texts();
        for name in &names {
            documents.extend(self.read(name, &paths, outer)?);
        }
        let Some(first) = names.first().map(|name| outer.path(name)) else {
            return paths.fail("must name a Compose file");
        };

        let directory = directory.unwrap_or_else(|| first.join(".."));
        let on_disk = |path: &PathName| self.local_path(path, outer.variables);
        let env_files = Vec::from_iter(env_files.iter().map(|text| on_disk(&outer.path(text))));
        let variables =
            env_file::project_variables(&on_disk(&directory), &env_files, outer.variables, entry);
        let context = FileContext { directory, variables: &variables };

        self.enter(first.to_string(), entry)?;
        let mut project = self.load(documents, &context)?;
        self.chain.pop();

        context.complete_included(&mut project);
        Some(project)
    }

    /// Resolves `extends` in all services of a document.
    fn extend(&mut self, document: &mut Document, context: &FileContext<'_>) -> Option<()> {
        let services = document.value["services"].as_object().into_iter().flat_map(Map::keys);
        for name in Vec::from_iter(services.cloned()) {
            document.value["services"][&name] = self.service(document, &name, context)?;
        }
        Some(())
    }

    /// Returns a service, merged into the service that it extends.
    fn service(
        &mut self,
        document: &Document,
        name: &str,
        context: &FileContext<'_>,
    ) -> Option<Value> {
        let mut service = document.value["services"][name].clone();
        let extends = take(&mut service, "extends");
        if extends.is_null() {
            return Some(service);
        }

        let path = document.locate(&format!("services.{name}.extends"));
        let extends = YamlNode { value: &extends, path, report: self.report };
        let mut base_name = extends.clone();
        let mut file = None;
        if extends.value.is_object() {
            base_name = extends.get("service").required();
            file = Some(extends.get("file")).filter(|file| !file.value.is_null());
        }

        self.enter(document.locate(name), &extends)?;
        let mut base = if let Some(file) = file {
            let (other, context) = self.extended_file(&file, context)?;
            self.base_service(&other, &base_name, &context)?
        } else {
            self.base_service(document, &base_name, context)?
        };
        self.chain.pop();

        let path = ["services", name];
        self.report.copy_variables(&format!("services.{}", base_name.text()?), &path.join("."));
        document.reset(&mut base, &path, self.report);
        merge(&mut base, service, &path, self.report);
        Some(base)
    }

    /// Returns a copy of the service that `reference` names.
    fn base_service(
        &mut self,
        document: &Document,
        reference: &YamlNode<'_>,
        context: &FileContext<'_>,
    ) -> Option<Value> {
        let name = reference.text()?;
        let Some(service) = document.value["services"].get(&name) else {
            return reference.fail(format!(
                "the file has no service '{name}'; `file` must name the file that defines it"
            ));
        };

        self.count_bytes(service, reference)?;
        self.service(document, &name, context)
    }

    /// Reads the `file` of `extends`, which has its own directory but the same variables.
    fn extended_file<'b>(
        &mut self,
        file: &YamlNode<'_>,
        outer: &FileContext<'b>,
    ) -> Option<(Document, FileContext<'b>)> {
        let name = file.text()?;
        let Ok([mut document]) = <[Document; 1]>::try_from(self.read(&name, file, outer)?) else {
            return file.fail(format!("{name} must have exactly one YAML document"));
        };

        let context = FileContext { directory: outer.path(&name).join(".."), ..*outer };
        context.resolve(&mut document.value, self.report);
        Some((document, context))
    }

    /// Returns the documents of the file `name`, apart from empty documents.
    fn read(
        &mut self,
        name: &str,
        origin: &YamlNode<'_>,
        context: &FileContext<'_>,
    ) -> Option<Vec<Document>> {
        if is_remote(name) {
            return origin.fail(format!("{name} is remote; download it, and name the local file"));
        }
        if self.files.len() == REFERENCES_MAX {
            return origin.fail(format!(
                "the project has over {REFERENCES_MAX} references to files; combine some files"
            ));
        }

        let file = context.path(name);
        let path = self.local_path(&file, context.variables);
        let text = local::read_text(&path).map_err(|error| origin.error(error)).ok()?;
        self.files.push(path);

        let values = match yaml_documents(text.trim_start_matches('\u{feff}')) {
            Ok(values) => values,
            Err(error) => return origin.fail(format!("{file} is not valid YAML: {error}")),
        };

        let mut documents = Vec::new();
        for value in values.into_iter().filter(|value| !value.is_null()) {
            if !value.is_object() {
                return origin
                    .fail(format!("{file} must be a mapping with keys such as `services`"));
            }
            self.count_bytes(&value, origin)?;
            documents.push(Document::new(value, Some(file.clone())));
        }
        Some(documents)
    }

    fn local_path(&self, path: &PathName, variables: &Variables) -> PathBuf {
        local::resolve(path.as_str(), self.directory, variables)
    }

    /// Adds a file or service to the chain.
    fn enter(&mut self, link: String, origin: &YamlNode<'_>) -> Option<()> {
        if let Some(start) = self.chain.iter().position(|other| *other == link) {
            let cycle = self.chain[start..].join(" -> ");
            return origin.fail(format!("forms the cycle {cycle} -> {link}; remove one reference"));
        }
        if self.chain.len() == DEPTH_MAX {
            return origin.fail(format!(
                "`include` and `extends` are nested over {DEPTH_MAX} levels deep; shorten the chain"
            ));
        }

        self.chain.push(link);
        Some(())
    }

    fn count_bytes(&mut self, value: &Value, origin: &YamlNode<'_>) -> Option<()> {
        self.bytes += value.to_string().len();
        if self.bytes > BYTES_MAX {
            return origin.fail(format!(
                "`include` and `extends` expand to over {} MiB; split the project",
                BYTES_MAX >> 20
            ));
        }
        Some(())
    }
}

/// Adds the services, volumes and other entries of an included project to `sections`.
fn import(sections: &mut Map<String, Value>, project: &Value, origin: &YamlNode<'_>) -> Option<()> {
    for (key, section) in (YamlNode { value: project, ..origin.clone() }).entries() {
        if key == EXTENSION && section.is_set() {
            return origin.fail(format!(
                "has a top-level {EXTENSION}; move its settings to the main file, or to the services"
            ));
        }
        if matches!(key.as_str(), "name" | "version") || key.starts_with("x-") {
            continue;
        }

        let imported = sections.entry(&key).or_insert(Map::new().into());
        for (name, entry) in section.entries() {
            // Two projects may include the same file, or declare the same network.
            let known = YamlNode { value: &imported[&name], ..entry.clone() };
            if !known.is_set() {
                imported[&name] = entry.value.clone();
            } else if entry.is_set() && entry.value != known.value {
                return origin.fail(format!(
                    "defines {key}.{name} differently than an earlier item; rename one definition, \
                     or list both files in one `path` to merge them"
                ));
            }
        }
    }
    Some(())
}

/// Removes a key from a mapping, and returns its value or null.
fn take(mapping: &mut Value, key: &str) -> Value {
    mapping.as_object_mut().and_then(|fields| fields.shift_remove(key)).unwrap_or_default()
}

#[cfg(test)]
mod tests;
