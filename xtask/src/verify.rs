//! Static checks: formatting, dependency rules, lints and rustdoc.

use anyhow::Result;

use crate::steps::Steps;
use crate::{cargo, dependency_rules, ebpf, host, web};

/// `cargo xtask verify`.
///
/// # Errors
/// When a step fails.
pub fn run() -> Result<()> {
    host::prepare_to_build()?;
    let mut steps = Steps::default();
    run_all(&mut steps);
    steps.finish()
}

/// Runs all static checks, the fastest first.
pub fn run_all(steps: &mut Steps) {
    steps.run("format", || {
        cargo::run(cargo::command(["fmt", "--all", "--check"]))?;
        let ebpf = ["fmt", "--manifest-path", "agent-ebpf/Cargo.toml", "--check"];
        cargo::run(cargo::command(ebpf))
    });
    steps.run("law", dependency_rules::run);
    steps.run("ebpf hash", ebpf::verify);
    steps.run("web hash", web::verify);
    steps.run("web", || web::run_script("check", &[]));
    steps.run("lints", || {
        let arguments = ["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"];
        cargo::run(cargo::command(arguments))
    });
    steps.run("rustdoc", || {
        let mut doc = cargo::command(["doc", "--workspace", "--no-deps", "--quiet"]);
        // With `--examples`, cargo selects the same features as for the lints, and reuses their checked dependencies.
        doc.args(["--lib", "--bins", "--examples"]);
        doc.env("RUSTDOCFLAGS", "-D warnings");
        cargo::run(doc)
    });
}

/// `cargo xtask fix`: applies automatic lint fixes and formats the code.
///
/// # Errors
/// When one of the tools fails.
pub fn fix() -> Result<()> {
    host::prepare_to_build()?;
    let arguments = ["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty"];
    cargo::run(cargo::command(arguments))?;
    cargo::run(cargo::command(["fmt", "--all"]))?;
    web::run_script("format", &[])
}
