//! The checks of a package that need no values for its parameters.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::spec::{PlanSpec, StorageSpec};
use super::{
    NodeType, Package, Parameter, ParameterType, TaskSpec, Texts, accept_all, complete, complexity,
    describe,
};
use crate::backups::BACKUP_PLAN;
use crate::{PackageError, Values};

/// Maximum number of the outputs that a package stores. It bounds the size of a service's record.
const OUTPUTS_MAX: usize = 4;
/// Maximum number of a package's tasks. It bounds the size of a service's record.
const TASKS_MAX: usize = 128;

/// Each check starts a shell, and a leader's name moves only with a check.
const READY_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(60);

const VARIABLES: [&str; 11] = [
    "service",
    "parameters",
    "passwords",
    "nodes",
    "node",
    "subject",
    "operation",
    "arguments",
    "new_parameters",
    "uses",
    "output",
];

type Outcome = Result<(), PackageError>;

/// A place in the manifest.
struct Place<'a> {
    package: &'a Package,
    path: Vec<&'a str>,
}

pub(super) fn validate(package: &Package) -> Outcome {
    let root = Place { package, path: Vec::new() };
    let spec = &package.spec;
    if let Some(name) = package.files.keys().find(|name| !is_name(name, "-_.")) {
        return Err(PackageError::new(
            name,
            1,
            "a file's name needs letters, digits, dashes, underscores or dots",
        ));
    }

    root.at("name").require(is_name(&spec.name, "-"), "needs letters, digits or dashes")?;
    root.at("nodes").require(!spec.nodes.is_empty(), "needs a node type")?;
    let outputs = BTreeSet::from_iter(spec.tasks().flat_map(|task| &task.output));
    root.at("output")
        .require(outputs.len() <= OUTPUTS_MAX, "a package may store at most 4 outputs")?;
    root.at("plans")
        .require(spec.tasks().count() <= TASKS_MAX, "a package may have at most 128 tasks")?;

    root.at("env").names(spec.env.keys(), "_")?;
    root.at("plans").names(spec.plans.keys(), "-_")?;
    root.at("files").files(&spec.files)?;
    root.at("client_files").files(&spec.client_files)?;

    for (name, parameter) in &spec.parameters {
        root.at("parameters").at(name).parameter(name, parameter)?;
    }
    for (name, values) in &spec.profiles {
        root.at("profiles").at(name).succeed(accept_all(&spec.parameters, values))?;
    }
    for (name, kind) in &spec.nodes {
        root.at("nodes").at(name).node_type(name, kind)?;
    }
    for (name, plan) in &spec.plans {
        root.at("plans").at(name).plan(plan)?;
    }
    for name in &spec.app_secrets {
        let is_endpoint = spec.endpoints.contains_key(name);
        root.at("app_secrets").at(name).require(is_endpoint, "must name an endpoint")?;
    }
    if let Some(storage) = &spec.storage {
        root.at("storage").storage(storage)?;
    }
    Ok(())
}

impl<'a> Place<'a> {
    fn at(&self, key: &'a str) -> Self {
        Place { package: self.package, path: [&self.path[..], &[key]].concat() }
    }

    fn succeed<T>(&self, result: Result<T, impl std::fmt::Display>) -> Outcome {
        result.map(drop).map_err(|error| self.package.error(&self.path, error))
    }

    fn require(&self, condition: bool, message: &str) -> Outcome {
        if condition { Ok(()) } else { Err(self.package.error(&self.path, message)) }
    }

    fn has_parameter(&self, name: &str, kind: ParameterType) -> bool {
        self.package.parameters_of(kind).any(|(other, _)| other == name)
    }

    fn names(&self, names: impl Iterator<Item = &'a String>, marks: &str) -> Outcome {
        let message = format!("a name needs letters, digits or the characters {marks}");
        for name in names {
            self.at(name).require(is_name(name, marks), &message)?;
        }
        Ok(())
    }

    fn files(&self, files: &'a Texts) -> Outcome {
        self.names(files.keys(), "-_.")?;
        for (name, file) in files {
            let exists = self.package.files.contains_key(file);
            self.at(name).require(exists, &format!("the package has no file '{file}'"))?;
        }
        Ok(())
    }

    fn parameter(&self, name: &str, parameter: &Parameter) -> Outcome {
        let spec = &self.package.spec;
        let is_service = parameter.r#type == ParameterType::Service;
        self.require(is_name(name, "_"), "a name needs letters, digits or underscores")?;
        self.require(
            is_service != parameter.package.is_empty(),
            "`package` and the type service go together",
        )?;
        if let Some(default) = &parameter.default {
            self.succeed(parameter.accept(default))?;
        }

        for inherited in &parameter.inherit {
            let is_optional = parameter.default.as_ref().is_some_and(|default| default == "");
            self.require(
                is_service && is_optional,
                "`inherit` needs the type service, and an empty default",
            )?;
            let is_fixed = spec.parameters.get(inherited).is_some_and(Parameter::is_fixed)
                && !self.package.can_change(inherited);
            self.require(
                is_fixed,
                "`inherit` must name fixed parameters, or passwords without `plan`",
            )?;
        }

        if parameter.r#type == ParameterType::Secret {
            let mut sections = spec.nodes.values().map(|kind| &kind.files).chain([&spec.files]);
            self.require(
                !sections.any(|files| files.contains_key(name)),
                "a secret and a file cannot have the same name",
            )?;
        }

        let Some(plan) = &parameter.plan else {
            return self.require(!parameter.overlap, "`overlap` needs `plan`");
        };
        let is_password = parameter.r#type == ParameterType::Password;
        self.require(is_password && !parameter.fixed, "`plan` needs a password that is not fixed")?;
        let is_own = self.package.password_of_plan(plan).is_some_and(|owner| owner == name);
        self.require(is_own, "each password needs its own plan")?;
        let is_plain = |plan: &PlanSpec| plan.parameters.is_empty() && !plan.starts_by_itself();
        self.require(
            spec.plans.get(plan).is_some_and(is_plain),
            "`plan` must name a plan without `parameters`, `after`, `schedule` and `recover`",
        )
    }

    fn node_type(&self, name: &str, kind: &'a NodeType) -> Outcome {
        // DNS treats dots like dashes, so a dash would let two services claim the same name.
        let is_word = |word: &str| {
            (1..=15).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_lowercase())
        };
        self.require(is_word(name), "a type's name needs 1 to 15 lower-case letters")?;
        self.at("leader").require(
            kind.leader.as_deref().is_none_or(is_word),
            "needs 1 to 15 lower-case letters",
        )?;
        self.require(!kind.run.is_empty(), "`run` is missing")?;
        self.at("ready_interval").require(
            kind.ready_interval.is_none_or(|interval| READY_INTERVALS.contains(&interval.0)),
            "must be between 1secs and 60secs",
        )?;

        let is_count = kind.count.parse::<u8>().is_ok()
            || self.has_parameter(&kind.count, ParameterType::Integer);
        self.at("count")
            .require(is_count, "must be a number, or the name of an integer parameter")?;
        // Removing a node lowers the parameter, which would also remove a node of the other type.
        let users = self.package.spec.nodes.values().filter(|other| other.count == kind.count);
        let is_own = kind.count.parse::<u8>().is_ok() || users.count() == 1;
        self.at("count").require(is_own, "each node type needs its own parameter")?;
        if let Some(source) = &kind.when {
            self.at("when")
                .require(kind.count.parse::<u8>().is_ok(), "needs a number as `count`")?;
            self.at("when").expression(source)?;
        }

        self.at("env").names(kind.env.keys(), "_")?;
        self.at("ports").names(kind.ports.keys(), "_")?;
        self.at("sidecars").names(kind.sidecars.keys(), "-_")?;
        self.at("files").files(&kind.files)?;

        for (hook, tasks) in &kind.hooks {
            let hook = hook.to_string();
            let place = self.at("hooks").at(&hook);
            place.require(
                !tasks.0.iter().any(TaskSpec::scales),
                "only a plan can add or remove nodes",
            )?;
            for task in &tasks.0 {
                place.task(task)?;
            }
        }
        Ok(())
    }

    fn plan(&self, plan: &'a PlanSpec) -> Outcome {
        self.at("parameters").names(plan.parameters.keys(), "_")?;
        if plan.starts_by_itself() {
            self.at("parameters").succeed(complete(&plan.parameters, &Values::new()))?;
        }
        if let Some(source) = &plan.recover {
            self.at("recover").expression(source)?;
        }

        let has_types = plan.phases.iter().all(|task| task.types().next().is_some());
        self.at("phases")
            .require(has_types, "each phase needs `each`, `any`, `add` or `remove`")?;
        for task in &plan.phases {
            self.task(task)?;
        }
        Ok(())
    }

    fn storage(&self, storage: &StorageSpec) -> Outcome {
        self.at("backups").require(
            self.has_parameter(&storage.backups, ParameterType::Boolean),
            "must name a boolean parameter",
        )?;
        if let Some(source) = &storage.restore {
            self.at("restore").expression(source)?;
        }
        if let Some(name) = &storage.retention {
            self.at("retention").require(
                self.has_parameter(name, ParameterType::Integer)
                    && self.package.longest_retention().is_some(),
                "must name an integer parameter with `max`",
            )?;
        }

        let plan = self.package.spec.plans.get(BACKUP_PLAN);
        self.require(
            plan.is_some_and(|plan| !plan.schedule.is_empty()),
            "needs a plan `backup` with a schedule",
        )
    }

    fn task(&self, task: &'a TaskSpec) -> Outcome {
        self.require(
            task.types().count() <= 1,
            "`each`, `any`, `add` and `remove` exclude each other",
        )?;
        self.require(
            task.run.is_empty() == task.scales(),
            "a task needs exactly one of `run`, `add` and `remove`",
        )?;
        for kind in task.types() {
            self.at(kind).require(self.package.types.contains(kind), "unknown node type")?;
        }

        let is_service = |name| self.has_parameter(name, ParameterType::Service);
        self.at("software").require(
            task.software.as_deref().is_none_or(is_service),
            "must name a parameter of the type service",
        )?;

        self.names(task.env.keys(), "_")?;
        for (name, source) in &task.env {
            let template = complexity::template(source)
                .and_then(|source| self.package.templates.template_from_str(source));
            self.at(name)
                .variables(template.map(|template| template.undeclared_variables(true)))?;
        }

        for source in [&task.when, &task.r#where, &task.expect].into_iter().flatten() {
            self.at(source).expression(source)?;
        }
        Ok(())
    }

    fn expression(&self, source: &str) -> Outcome {
        let expression = self.package.expression(source);
        self.variables(expression.map(|expression| expression.undeclared_variables(true)))
    }

    /// Checks the names in a template that cannot be rendered in advance, because it may depend on
    /// outputs.
    fn variables(
        &self,
        names: Result<impl IntoIterator<Item = String>, minijinja::Error>,
    ) -> Outcome {
        let Package { spec, templates, .. } = self.package;
        let names = names.map_err(|error| self.package.error(&self.path, describe(&error)))?;
        for name in BTreeSet::from_iter(names) {
            let is_known = match Vec::from_iter(name.split('.'))[..] {
                ["parameters" | "new_parameters" | "uses", key, ..] => {
                    spec.parameters.contains_key(key)
                }
                ["passwords", key, ..] => self.package.can_change(key),
                ["nodes", key, ..] => spec.nodes.contains_key(key),
                [root, ..] => {
                    VARIABLES.contains(&root)
                        || templates.globals().any(|(global, _)| global == root)
                }
                [] => false,
            };
            self.require(is_known, &format!("undefined value: {name}"))?;
        }
        Ok(())
    }
}

fn is_name(name: &str, marks: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || marks.contains(character))
}
