//! Runs the linters of the languages other than Rust.

mod selection;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use self::selection::{Language, Selection};
use crate::preflight::{Preflight, Requirement};
use crate::steps::Steps;
use crate::{cargo, prebuilt, web};

/// `cargo xtask languages`: runs only the linters of this module.
///
/// # Errors
/// When the files cannot be selected, or a linter fails.
pub fn run() -> Result<()> {
    let mut preflight = Preflight::default();
    let linters = Linters::select(&mut preflight)?;
    preflight.announce()?;

    let mut steps = Steps::default();
    linters.run(&mut steps);
    preflight.print();
    steps.finish()
}

/// Installs a linter if it is missing, and checks the given files.
type Check = fn(&[String]) -> Result<()>;

/// The linters that have files to check, and that can run on this machine.
pub struct Linters {
    checks: Vec<(&'static str, Check, Vec<String>)>,
}

impl Linters {
    /// Selects the linters, and records in `preflight` those that have files but cannot run.
    ///
    /// # Errors
    /// When the files cannot be selected.
    pub fn select(preflight: &mut Preflight) -> Result<Self> {
        let selection = Selection::find(cargo::root())?;
        let conda = Some(Requirement::Conda);
        let linters: [(_, Check, _, _); _] = [
            ("actionlint", actionlint, selection.files(Language::Workflow), conda),
            ("ShellCheck", shellcheck, selection.files(Language::Shell), conda),
            ("Ruff", ruff, selection.files(Language::Python), conda),
            ("mypy", mypy, selection.python_sources(), conda),
            ("go vet", go_vet, selection.files(Language::Go), Some(Requirement::Go)),
            ("Oxlint", oxlint, selection.files(Language::TypeScript), None),
        ];

        let mut checks = Vec::new();
        for (name, check, files, requirement) in linters {
            if !files.is_empty() && requirement.is_none_or(|needed| preflight.allows(name, needed))
            {
                checks.push((name, check, files.into_iter().map(str::to_owned).collect()));
            }
        }
        Ok(Self { checks })
    }

    /// Runs each linter as a step.
    pub fn run(&self, steps: &mut Steps) {
        for (name, check, files) in &self.checks {
            steps.run(name, || check(files));
        }
    }
}

fn actionlint(files: &[String]) -> Result<()> {
    let linters = prebuilt::script_linters()?;
    let mut actionlint = cargo::in_workspace(linters.join("actionlint"));
    actionlint.arg("-shellcheck").arg(linters.join("shellcheck")).args(files);
    cargo::run(actionlint)
}

fn shellcheck(files: &[String]) -> Result<()> {
    let mut shellcheck = cargo::in_workspace(prebuilt::script_linters()?.join("shellcheck"));
    // Read the definitions of sourced files. ShellCheck reports no findings in these files.
    shellcheck.args(["--external-sources", "--source-path=SCRIPTDIR"]).args(files);
    cargo::run(shellcheck)
}

fn ruff(files: &[String]) -> Result<()> {
    let mut ruff = prebuilt::RUFF.command()?;
    ruff.args(["check", "--no-cache", "--config=ruff.toml"]).args(files);
    cargo::run(ruff)
}

fn mypy(files: &[String]) -> Result<()> {
    let cache = cargo::target()?.join("mypy-cache");
    // One run cannot check two programs with the same name, such as `server.py`.
    check_each_directory(files, |_, files| {
        let mut mypy = prebuilt::MYPY.command()?;
        mypy.args(["--config-file=mypy.ini", "--cache-dir"]).arg(&cache).args(files);
        cargo::run(mypy)
    })
}

/// Checks the packages that contain `files`, because a part of a package does not compile.
fn go_vet(files: &[String]) -> Result<()> {
    check_each_directory(files, |directory, _| {
        let mut go = cargo::in_workspace("go");
        go.arg("-C").arg(Path::new(".").join(directory)).arg("vet");

        let root = cargo::root();
        if directory.ancestors().any(|parent| root.join(parent).join("go.mod").exists()) {
            go.arg(".");
        } else {
            // Outside a module, Go accepts a package only as a list of files.
            for entry in std::fs::read_dir(root.join(directory))? {
                let name = entry?.file_name();
                if Path::new(&name).extension().is_some_and(|extension| extension == "go") {
                    go.arg(name);
                }
            }
        }
        cargo::run(go)
    })
}

fn oxlint(files: &[String]) -> Result<()> {
    web::prepare()?;
    let mut oxlint = cargo::in_workspace(cargo::root().join("web/node_modules/.bin/oxlint"));
    oxlint.args(["--config=web/.oxlintrc.json", "--deny-warnings"]).args(files);
    cargo::run(oxlint)
}

/// Calls `check` with each directory and its files, also after a failure. Returns the first error.
fn check_each_directory(
    files: &[String],
    check: impl Fn(&Path, &[&Path]) -> Result<()>,
) -> Result<()> {
    let mut directories = BTreeMap::<_, Vec<_>>::new();
    for file in files.iter().map(Path::new) {
        directories.entry(file.parent().unwrap_or(file)).or_default().push(file);
    }

    let mut outcome = Ok(());
    for (directory, files) in directories {
        outcome = outcome.and(check(directory, &files));
    }
    outcome
}
