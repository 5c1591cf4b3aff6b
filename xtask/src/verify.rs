//! Static checks: formatting, style, dependency rules, lints, the portable client and rustdoc.

use anyhow::Result;

use crate::languages::Linters;
use crate::preflight::Preflight;
use crate::steps::Steps;
use crate::{cargo, client, dependency_rules, ebpf, host, style, web};

/// `cargo xtask verify`: runs all static checks, the fastest first.
///
/// # Errors
/// When a step fails.
pub fn run() -> Result<()> {
    let mut preflight = Preflight::default();
    let linters = Linters::select(&mut preflight)?;
    preflight.announce()?;
    host::prepare(&[])?;

    let mut steps = Steps::default();
    steps.run("format", || {
        cargo::run(cargo::command(["fmt", "--all", "--check"]))?;
        let ebpf = ["fmt", "--manifest-path", "agent-ebpf/Cargo.toml", "--check"];
        cargo::run(cargo::command(ebpf))
    });
    steps.run("style", style::run);
    steps.run("law", dependency_rules::run);
    steps.run("ebpf hash", ebpf::verify);
    steps.run("web hash", web::verify);
    linters.run(&mut steps);
    steps.run("web", || web::run_script("check", &[]));
    steps.run("lints", || {
        let arguments = ["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"];
        cargo::compile(cargo::command(arguments))
    });
    steps.run("client", client::check_host);
    steps.run("rustdoc", || {
        // rustdoc merges its indexes into the existing files, and fails on a file that an
        // interrupted run has cut short.
        let pages = cargo::target()?.join("doc");
        if pages.exists() {
            std::fs::remove_dir_all(pages)?;
        }

        let mut doc = cargo::command(["doc", "--workspace", "--no-deps", "--quiet"]);
        // With `--examples`, cargo selects the same features as for the lints, and reuses their
        // checked dependencies.
        doc.args(["--lib", "--bins", "--examples"]);
        // The lints are the same without the pages.
        doc.env("RUSTDOCFLAGS", "-D warnings --emit=dep-info");
        cargo::run(doc)
    });

    preflight.print();
    steps.finish()
}

/// `cargo xtask fix`: applies automatic lint fixes and formats the code.
///
/// # Errors
/// When one of the tools fails.
pub fn fix() -> Result<()> {
    host::prepare(&[])?;
    let arguments = ["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty"];
    cargo::compile(cargo::command(arguments))?;
    cargo::run(cargo::command(["fmt", "--all"]))?;
    web::run_script("format", &[])
}
