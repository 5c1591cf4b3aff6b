//! A parsed package, and its templates.

mod complexity;
mod output;
mod parameter;
mod software;
mod spec;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::fmt::Display;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::ValueKind;
use minijinja::{AutoEscape, Environment, Expression, UndefinedBehavior, escape_formatter};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use self::output::Output;
pub use self::parameter::{Parameter, ParameterType, Values};
pub(crate) use self::parameter::{accept_all, complete, text_of};
pub(crate) use self::software::{Software, default_image};
pub(crate) use self::spec::{Hook, NodeType, Spec, TaskSpec, Texts};
use crate::api::PackageSummary;
use crate::{Error, PackageError, ValueError};

const MANIFEST: &str = "package.yaml";

/// Maximum size of a package. Each task gets the package as secret files, for which agents have a
/// limit of 512 KiB.
const BYTES_MAX: usize = 256 << 10;
/// Maximum number of a package's files.
const FILES_MAX: usize = 64;

/// Maximum number of instructions for one template, so that a mistake does not stall the scheduler.
const FUEL: u64 = 1_000_000;

/// The characters that the filter `urlencode` replaces. MiniJinja's own filter keeps `/`, which
/// would end a password. `*` is valid everywhere in a URL, and keeps a masked password readable.
const URL_ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'*');

/// Texts by file name.
pub type Files = BTreeMap<String, String>;

/// The variables of a template.
pub(crate) type Scope = minijinja::Value;

/// The description of a system.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Files")]
pub struct Package {
    pub(crate) files: Files,
    /// Hash of `files`.
    pub(crate) hash: u64,
    /// Size of `files` in the masters' store.
    pub(crate) stored_bytes: usize,
    pub(crate) spec: Spec,
    /// The node types in the order of the file.
    pub(crate) types: Vec<String>,
    templates: Environment<'static>,
}

#[derive(Deserialize)]
struct TypeOrder {
    nodes: serde_norway::Mapping,
}

impl TryFrom<Files> for Package {
    type Error = Error;

    fn try_from(files: Files) -> Result<Package, Error> {
        Error::check_limit("files in the package", files.len(), FILES_MAX)?;
        Error::check_limit(
            "bytes in the package",
            files.values().map(String::len).sum(),
            BYTES_MAX,
        )?;

        let manifest = files
            .get(MANIFEST)
            .ok_or_else(|| PackageError::new(MANIFEST, 1, "the file is missing"))?;
        let mut spec: Spec = parse_yaml(manifest)?;

        // `Spec` sorts the node types by name, so parse again for the manifest's order.
        let order: TypeOrder = parse_yaml(manifest)?;
        let mut types = Vec::from_iter(spec.nodes.keys().cloned());
        types.sort_by_key(|kind| order.nodes.keys().position(|key| key == kind));

        let mut common: BTreeMap<String, Parameter> =
            parse_yaml(include_str!("package/common.yaml"))?;
        if let Some(url) = &spec.mirror
            && let Some(mirror) = common.get_mut("mirror")
        {
            mirror.default = Some(url.as_str().into());
        }
        let redefined = common.keys().find(|name| spec.parameters.contains_key(*name)).cloned();
        spec.parameters.extend(common);
        spec.profiles
            .entry("dev".to_owned())
            .or_default()
            .entry("placement".to_owned())
            .or_insert("".into());

        let templates = compile(&files)?;
        let json = serde_json::json!(files).to_string();
        let hash = stable_hash(json.as_bytes());
        let package = Package { files, hash, stored_bytes: json.len(), spec, types, templates };

        if let Some(name) = redefined {
            return Err(package
                .error(&["parameters", &name], "every package already has this parameter")
                .into());
        }
        validation::validate(&package)?;
        Ok(package)
    }
}

impl Package {
    pub fn summary(&self) -> PackageSummary {
        let Spec { name, version, description, parameters, plans, .. } = &self.spec;
        PackageSummary {
            name: name.clone(),
            version: version.clone(),
            description: description.clone(),
            parameters: parameters.clone(),
            plans: plans
                .iter()
                .filter(|(name, _)| self.password_of_plan(name).is_none())
                .map(|(name, plan)| (name.clone(), plan.description.clone()))
                .collect(),
        }
    }

    /// Returns the names of the services that a service with these parameters would join.
    pub fn joins(&self, values: &Values) -> Vec<String> {
        let links =
            self.spec.parameters.iter().filter(|(_, parameter)| !parameter.inherit.is_empty());
        let names = links.filter_map(|(key, _)| values.get(key)).map(text_of);
        names.filter(|name| !name.is_empty()).collect()
    }

    pub(crate) fn parameters_of(
        &self,
        kind: ParameterType,
    ) -> impl Iterator<Item = (&String, &Parameter)> {
        self.spec.parameters.iter().filter(move |(_, parameter)| parameter.r#type == kind)
    }

    /// Returns the passwords that can change, each with the name of its plan.
    pub(crate) fn password_plans(&self) -> impl Iterator<Item = (&String, &String)> {
        self.spec
            .parameters
            .iter()
            .filter_map(|(name, parameter)| Some((name, parameter.plan.as_ref()?)))
    }

    pub(crate) fn password_of_plan(&self, plan: &str) -> Option<&String> {
        self.password_plans().find(|(_, other)| *other == plan).map(|(name, _)| name)
    }

    pub(crate) fn can_change(&self, password: &str) -> bool {
        self.password_plans().any(|(name, _)| name == password)
    }

    pub(crate) fn check_changeable(&self, password: &str) -> Result<(), Error> {
        let passwords = || self.parameters_of(ParameterType::Password).map(|(name, _)| name);
        if !passwords().any(|name| name == password) {
            return Err(Error::unknown("password", password, passwords()));
        }
        if !self.can_change(password) {
            return Err(Error::Parameter(password.to_owned(), ValueError::FixedPassword));
        }
        Ok(())
    }

    /// Returns the name of the parameter that decides how long backups stay.
    pub(crate) fn retention(&self) -> Option<&str> {
        self.spec.storage.as_ref()?.retention.as_deref()
    }

    /// Returns the highest value of that parameter.
    pub(crate) fn longest_retention(&self) -> Option<i64> {
        Some(self.spec.parameters.get(self.retention()?)?.max? as i64)
    }

    /// Returns each node type that has a leader, with the DNS label of that leader.
    pub(crate) fn leader_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let types = self.spec.nodes.iter();
        types.filter_map(|(name, kind)| Some((name.as_str(), kind.leader.as_deref()?)))
    }

    /// Returns whether a parameter is the number of nodes of a type.
    pub(crate) fn is_count(&self, parameter: &str) -> bool {
        self.spec.nodes.values().any(|kind| kind.count == parameter)
    }

    /// Returns the names of the parameters that a template of the manifest reads.
    pub(crate) fn parameters_in(&self, source: &str) -> BTreeSet<String> {
        let template = complexity::template(source)
            .and_then(|source| self.templates.template_from_str(source));
        let variables = template.iter().flat_map(|template| template.undeclared_variables(true));
        variables.filter_map(|name| Some(name.strip_prefix("parameters.")?.to_owned())).collect()
    }

    /// Returns the files that tasks need.
    pub(crate) fn scripts(&self) -> impl Iterator<Item = (&String, &String)> {
        let is_for_scheduler =
            |name: &str| name == MANIFEST || name.ends_with(".j2") || name.ends_with(".lock");
        self.files.iter().filter(move |(name, _)| !is_for_scheduler(name))
    }

    /// Renders the value at `path` in the manifest.
    pub(crate) fn render(
        &self,
        path: &[&str],
        source: &str,
        scope: &Scope,
    ) -> Result<String, PackageError> {
        self.render_value(source, scope, &mut Output::default())
            .map_err(|error| self.error(path, describe(&error)))
    }

    fn render_value(
        &self,
        source: &str,
        scope: &Scope,
        output: &mut Output,
    ) -> Result<String, minijinja::Error> {
        if !source.contains('{') {
            return output.copy(source);
        }
        output.render(&self.templates.template_from_str(complexity::template(source)?)?, scope)
    }

    pub(crate) fn render_all(
        &self,
        path: &[&str],
        sources: &Texts,
        scope: &Scope,
    ) -> Result<Texts, PackageError> {
        let mut output = Output::default();
        let mut texts = Texts::new();
        for (name, source) in sources {
            let text = self.render_value(source, scope, &mut output).map_err(|error| {
                self.error(&[path, &[name.as_str()]].concat(), describe(&error))
            })?;
            texts.insert(name.clone(), text);
        }
        Ok(texts)
    }

    pub(crate) fn render_files(
        &self,
        sources: &Texts,
        scope: &Scope,
    ) -> Result<Files, PackageError> {
        let mut output = Output::default();
        let mut render = |file: &String| match self.files.get(file) {
            Some(text) if !file.ends_with(".j2") => output.copy(text),
            _ => output.render(&self.templates.get_template(file)?, scope),
        };
        sources
            .iter()
            .map(|(name, file)| Ok((name.clone(), render(file).map_err(|error| in_file(&error))?)))
            .collect()
    }

    fn expression<'a>(&'a self, source: &'a str) -> Result<Expression<'a, 'a>, minijinja::Error> {
        self.templates.compile_expression(complexity::expression(source)?)
    }

    /// Evaluates an expression of the manifest.
    pub(crate) fn holds(&self, source: &str, scope: &Scope) -> Result<bool, PackageError> {
        match self.expression(source).and_then(|expression| expression.eval(scope.clone())) {
            Ok(value) if value.is_undefined() => Err(self.error(&[source], "undefined value")),
            Ok(value) => Ok(value.is_true()),
            Err(error) => Err(self.error(&[source], describe(&error))),
        }
    }

    /// Returns an error in the manifest. The YAML parser keeps no positions, so this searches for
    /// each key or value of `path` after the previous one.
    pub(crate) fn error(&self, path: &[&str], message: impl Display) -> PackageError {
        let text = format!("\n{}", self.files[MANIFEST]);
        let mut offset = 0;
        for part in path {
            let patterns = [format!("\n{part}:"), format!(" {part}:"), (*part).to_owned()];
            let mut patterns = patterns.iter().skip(usize::from(offset > 0));
            offset += patterns.find_map(|pattern| text[offset..].find(pattern)).unwrap_or(0);
        }

        let line = text.bytes().take(offset + 1).filter(|byte| *byte == b'\n').count();
        PackageError::new(MANIFEST, line, format!("{}: {message}", path.join(".")))
    }
}

/// Returns the FNV-1a hash. Unlike the standard library's hash, it is the same in every version.
pub(crate) fn stable_hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

fn parse_yaml<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, PackageError> {
    serde_norway::from_str(text).map_err(|error| {
        PackageError::new(MANIFEST, error.location().map_or(1, |at| at.line()), error)
    })
}

fn compile(files: &Files) -> Result<Environment<'static>, PackageError> {
    let mut templates = Environment::new();
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    templates.set_syntax(syntax.map_err(|error| in_file(&error))?);
    templates.set_undefined_behavior(UndefinedBehavior::Strict);
    templates.set_auto_escape_callback(|_| AutoEscape::None);
    templates.set_fuel(Some(FUEL));
    templates.set_debug(true);
    templates.add_filter("urlencode", urlencode);
    // Configuration files expect `true`, not Python's `True`.
    templates.set_formatter(|out, state, value| match value.kind() {
        ValueKind::Bool => Ok(write!(out, "{}", value.is_true())?),
        _ => escape_formatter(out, state, value),
    });

    for (name, text) in files.iter().filter(|(name, _)| name.ends_with(".j2")) {
        complexity::template(text).map_err(|error| PackageError::new(name, 1, describe(&error)))?;
        templates
            .add_template_owned(name.clone(), text.clone())
            .map_err(|error| in_file(&error))?;
    }
    Ok(templates)
}

fn urlencode(text: &str) -> String {
    utf8_percent_encode(text, URL_ENCODED).to_string()
}

fn in_file(error: &minijinja::Error) -> PackageError {
    match error.source().and_then(|source| source.downcast_ref()) {
        Some(included) => in_file(included),
        None => PackageError::new(
            error.name().unwrap_or(MANIFEST),
            error.line().unwrap_or(1),
            describe(error),
        ),
    }
}

fn describe(error: &minijinja::Error) -> String {
    let quote = || error.template_source()?.get(error.range()?);
    format!("{}: {}", error.kind(), error.detail().or_else(quote).unwrap_or_default())
}
