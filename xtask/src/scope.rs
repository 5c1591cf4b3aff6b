//! The part of the workspace that a test command builds.
//!
//! Cargo enables the features that the selected packages ask for. Selecting one crate would thus
//! compile many of its dependencies again, with fewer features. A narrow scope therefore also
//! selects the *companions*: all packages without a library. Together they enable the features of
//! the whole workspace, which `cargo xtask law` checks. None of their targets is built.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};

use crate::cargo::{self, Cache};
use crate::metadata::{Metadata, Package, Target};

/// The crate whose users start Mezzo's daemons.
const HARNESS: &str = "mezzo-tests-harness";
/// Cargo's arguments for all that the users of the [`HARNESS`] may start or load.
const ALL_PROGRAMS: &[&str] = &["--lib", "--bins", "--examples"];
/// The other crates whose tests start a program that Cargo does not build with them.
const FURTHER_PROGRAMS: &[(&str, &str)] = &[
    ("mezzo-agent-containerizer", "--bin=mezzo-launcher"),
    ("mezzo-replicated-log", "--example=counter"),
];

/// A selection of test programs.
pub enum Scope {
    Workspace,
    Part {
        /// Cargo's arguments that select the packages and their test programs.
        tests: Vec<String>,
        /// Cargo's arguments that select the programs that these tests start.
        programs: BTreeSet<&'static str>,
        /// The crates that the user has asked for, without the companions.
        crates: BTreeSet<String>,
    },
}

impl Scope {
    /// Selects all tests of the `crates`, and the integration tests named in `programs`. Each crate
    /// is given by its name or its directory. If both lists are empty, selects the whole workspace.
    ///
    /// # Errors
    /// When a crate or test program does not exist, or a crate has no tests.
    pub fn of(crates: &[String], programs: &[String]) -> Result<Scope> {
        if crates.is_empty() && programs.is_empty() {
            return Ok(Scope::Workspace);
        }
        Scope::select(&Metadata::read()?, crates, programs)
    }

    /// Selects the integration test `name`.
    ///
    /// # Errors
    /// As [`Scope::of`].
    pub fn test_program(name: &str) -> Result<Scope> {
        Scope::of(&[], &[name.to_owned()])
    }

    fn select(metadata: &Metadata, crates: &[String], programs: &[String]) -> Result<Scope> {
        let mut selected = Vec::new();
        for name in crates {
            let package = find_crate(metadata, name)?;
            let mut targets = package.targets.iter().filter(|target| target.test).peekable();
            targets.peek().with_context(|| format!("the crate {} has no tests", package.name))?;
            selected.extend(targets.map(|target| (package, target)));
        }
        for name in programs {
            selected.extend(find_test_programs(metadata, name)?);
        }

        let crates = BTreeSet::from_iter(selected.iter().map(|(package, _)| package.name.clone()));
        let targets = BTreeSet::from_iter(selected.iter().map(|(_, target)| target.argument()));
        let mut tests = with_companions(metadata, crates.iter().map(String::as_str));
        tests.extend(targets);

        let programs = selected.iter().flat_map(|(package, _)| started_programs(package)).collect();
        Ok(Scope::Part { tests, programs, crates })
    }

    /// Builds the tests, and the programs that they start.
    ///
    /// # Errors
    /// When the build fails.
    pub fn build(&self, cache: Cache) -> Result<()> {
        let Scope::Part { programs, .. } = self else {
            return cargo::build_all(cache);
        };

        if !programs.is_empty() {
            let mut arguments = vec!["build", "--profile=test", "--workspace"];
            arguments.extend(programs);
            cargo::build(&arguments, cache)?;
        }
        cargo::build(&[vec!["test", "--no-run"], self.arguments()].concat(), cache)
    }

    /// Returns the arguments that select the tests in `cargo test` and in nextest.
    pub fn arguments(&self) -> Vec<&str> {
        match self {
            Scope::Workspace => vec!["--workspace"],
            Scope::Part { tests, .. } => tests.iter().map(String::as_str).collect(),
        }
    }

    /// Returns a filterset without the tests of companions. Two companions have a test program of
    /// the same name, so Cargo cannot select only one of them.
    pub fn filterset(&self) -> String {
        let Scope::Part { crates, .. } = self else {
            return "all()".to_owned();
        };
        Vec::from_iter(crates.iter().map(|name| format!("package(={name})"))).join(" | ")
    }
}

/// Returns Cargo's arguments that select `crates` with the features of the whole workspace.
pub fn with_companions<'a>(
    metadata: &'a Metadata,
    crates: impl IntoIterator<Item = &'a str>,
) -> Vec<String> {
    let mut names = BTreeSet::from_iter(crates);
    for package in &metadata.packages {
        if package.library().is_none() {
            names.insert(&package.name);
        }
    }
    names.iter().map(|name| format!("--package={name}")).collect()
}

fn find_crate<'a>(metadata: &'a Metadata, name: &str) -> Result<&'a Package> {
    let manifest = cargo::root().join(name).join("Cargo.toml");
    let names = [name.to_owned(), format!("mezzo-{name}")];
    let is_meant =
        |package: &&Package| names.contains(&package.name) || package.manifest_path == manifest;
    metadata.packages.iter().find(is_meant).with_context(|| {
        format!(
            "'{name}' is not a crate of the workspace; use a name such as mezzo-master-core, or a \
             directory such as master/core"
        )
    })
}

fn find_test_programs<'a>(
    metadata: &'a Metadata,
    name: &str,
) -> Result<Vec<(&'a Package, &'a Target)>> {
    let mut found = Vec::new();
    let mut names = BTreeSet::new();
    for package in &metadata.packages {
        for target in package.targets.iter().filter(|target| target.is_integration_test()) {
            names.insert(target.name.as_str());
            if target.name == name {
                found.push((package, target));
            }
        }
    }

    if found.is_empty() {
        bail!("no test program is named '{name}'; use one of {}", Vec::from_iter(names).join(", "));
    }
    Ok(found)
}

fn started_programs(package: &Package) -> Vec<&'static str> {
    if package.dependencies.iter().any(|dependency| dependency.name == HARNESS) {
        return ALL_PROGRAMS.to_vec();
    }
    let own = FURTHER_PROGRAMS.iter().filter(|(name, _)| *name == package.name);
    own.map(|(_, program)| *program).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the arguments for the selected targets, and those for the started programs.
    fn targets(crates: &[&str], programs: &[&str]) -> Result<(String, Vec<&'static str>)> {
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(ToString::to_string));
        let Scope::Part { mut tests, programs, .. } = Scope::of(&owned(crates), &owned(programs))?
        else {
            bail!("the whole workspace is selected");
        };
        tests.retain(|argument| !argument.starts_with("--package="));
        Ok((tests.join(" "), Vec::from_iter(programs)))
    }

    #[test]
    fn selects_only_the_tests_of_a_crate_by_name_or_directory() -> Result<()> {
        for name in ["mezzo-services-core", "services-core", "frameworks/services/core/"] {
            assert_eq!(targets(&[name], &[])?, ("--lib --test=engine".to_owned(), vec![]));
        }
        Ok(())
    }

    #[test]
    fn selects_the_programs_that_tests_start() -> Result<()> {
        assert_eq!(targets(&[], &["e2e"])?.1, ["--bins", "--examples", "--lib"]);
        for (name, program) in FURTHER_PROGRAMS {
            assert_eq!(targets(&[name], &[])?.1, [*program]);
        }
        Ok(())
    }

    #[test]
    fn rejects_names_that_select_no_test() {
        let error = |crates, programs| targets(crates, programs).unwrap_err().to_string();
        assert!(error(&["nothing"], &[]).contains("'nothing' is not a crate"));
        assert!(error(&["tests/features"], &[]).contains("has no tests"));
        assert!(error(&[], &["features"]).contains("use one of access, cli,"));
    }
}
