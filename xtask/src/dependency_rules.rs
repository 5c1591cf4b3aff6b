//! Checks the dependency rules between crates, and the encapsulation of the master's state.
//!
//! 1. *Pure*: the crates in `PURE`, such as the master's and the agent's cores, must do no I/O.
//!    They must not depend on an I/O crate, even transitively.
//! 2. *Wall*: master crates and agent crates must not depend on each other. Only the command line
//!    tool, tests and benches may depend on both. All other crates, such as the frameworks, may
//!    depend on neither.
//! 3. *One importer*: some dependencies are reserved for one crate, such as `rocksdb` for
//!    `mezzo-store`. No crate may depend on `mezzo-agent-simulated`.
//! 4. *Thin xtask*: `xtask` depends on no other crate of the workspace.
//! 5. *Lints*: every crate inherits the workspace's lints, or is listed in `OWN_LINTS` with the
//!    reason.
//! 6. *Layers*: the agent's crates depend on each other only as [`AGENT_LAYERS`] allows.
//! 7. *Ownership*: the structs in [`OWNED_RECORDS`] have no `pub` or `pub(crate)` fields.
//! 8. *Portable client*: see [`portability`].
//! 9. *Released features*: see [`features`].
//! 10. *One test build*: see [`test_features`].
//! 11. *Independent router*: the router's crates depend on no crate of the app scheduler.
//! 12. *One engine*: see [`engine_calls`].
//! 13. *Stored names*: see [`stored_names`].
//! 14. *No cycles*: see [`module_cycles`].

mod engine_calls;
mod features;
mod module_cycles;
mod portability;
mod stored_names;
mod test_features;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};

use crate::cargo;
use crate::metadata::Metadata;

const PURE: &[&str] = &[
    "mezzo-types",
    "mezzo-authorization",
    "mezzo-backups",
    "mezzo-builds",
    "mezzo-format",
    "mezzo-free-text",
    "mezzo-limits",
    "mezzo-text",
    "mezzo-toolkit",
    "mezzo-harms",
    "mezzo-instances",
    "mezzo-journal",
    "mezzo-apps-certificates",
    "mezzo-apps-core",
    "mezzo-status-updates",
    "mezzo-master-allocator",
    "mezzo-master-core",
    "mezzo-master-detector",
    "mezzo-master-network",
    "mezzo-master-state",
    "mezzo-agent-container",
    "mezzo-agent-core",
    "mezzo-apps-model",
    "mezzo-apps-notifications",
    "mezzo-apps-volumes",
    "mezzo-router-protocol",
    "mezzo-services-core",
];

/// Crates for I/O, clocks, randomness and threads. A name also matches as a prefix: `tokio` bans
/// `tokio-util`.
const IMPURE: &[&str] = &[
    "tokio",
    "async-io",
    "smol",
    "tonic",
    "hyper",
    "axum",
    "tower",
    "rocksdb",
    "librocksdb-sys",
    "raft",
    "nix",
    "libc",
    "rustix",
    "mio",
    "socket2",
    "rand",
    "getrandom",
    "fastrand",
    "uuid",
    "chrono",
    "time",
    "cgroups-rs",
    "ureq",
    "tempfile",
    "signal-hook",
    "tracing-subscriber",
];

/// Pairs of a dependency and the only crate that may use it.
const ONE_IMPORTER: &[(&str, &str)] = &[
    ("rocksdb", "mezzo-store"),
    ("raft", "mezzo-replicated-log"),
    ("zookeeper-client", "mezzo-discovery"),
    ("hickory-resolver", "mezzo-discovery"),
    ("cgroups-rs", "mezzo-agent-containerizer"),
    ("nvml-wrapper", "mezzo-agent-containerizer"),
    ("libseccomp", "mezzo-agent-containerizer"),
    ("aya", "mezzo-agent-accounting"),
    ("libbpf-rs", "mezzo-agent-accounting"),
    ("tracing-subscriber", "mezzo-telemetry"),
    ("ts-rs", "mezzo-tests-typescript"),
];

/// Exceptions from [`ONE_IMPORTER`]. The benches read the run times of the eBPF programs.
const OTHER_IMPORTERS: &[(&str, &str)] = &[("libbpf-rs", "mezzo-benches")];

/// Each crate of the agent, and the agent crates that it may depend on (without the prefix
/// `mezzo-agent-`). `core` and `containerizer` share only the types in `container`, and only
/// `containerizer` may use `launcher`. A new crate must be listed here before it can depend on
/// another agent crate.
const AGENT_LAYERS: &[(&str, &[&str])] = &[
    (
        "mezzo-agent",
        &[
            "accounting",
            "container",
            "containerizer",
            "core",
            "dns",
            "fetcher",
            "helper",
            "images",
            "network",
            "sys",
        ],
    ),
    ("mezzo-agent-simulated", &["container", "core"]),
    ("mezzo-agent-core", &["container"]),
    (
        "mezzo-agent-containerizer",
        &["accounting", "container", "disk", "fetcher", "images", "launcher", "network", "sys"],
    ),
    ("mezzo-agent-disk", &["sys"]),
    ("mezzo-agent-fetcher", &["container", "images", "sys"]),
    ("mezzo-agent-images", &[]),
    ("mezzo-agent-network", &["accounting", "sys"]),
    ("mezzo-agent-launcher", &["container", "sys"]),
    ("mezzo-agent-accounting", &["ebpf-common", "sys"]),
];

/// Standalone tools that no crate may depend on.
const STANDALONE: &[&str] = &["mezzo-agent-simulated"];

/// Crates that may depend on both master and agent.
const MAY_USE_MASTER_AND_AGENT: &[&str] = &[
    "mezzo",
    "mezzo-tests-features",
    "mezzo-tests-fuzz",
    "mezzo-tests-harness",
    "mezzo-tests-sim",
    "mezzo-benches",
];

/// Crates with lint tables of their own.
const OWN_LINTS: &[(&str, &str)] = &[
    ("mezzo-agent-sys", "it wraps system calls"),
    ("mezzo-jni", "it exports functions to the JVM"),
    ("mezzo-agent-launcher", "its child runs between fork and exec, and its init has no libc"),
];

/// Structs of the master's core whose fields must not be `pub` or `pub(crate)`, as (file, struct
/// name). Other modules must access them through methods.
const OWNED_RECORDS: &[(&str, &str)] = &[
    ("master/core/src/agents/table.rs", "Agents"),
    ("master/core/src/agents/table/agent.rs", "Agent"),
    ("master/core/src/frameworks/table.rs", "Frameworks"),
    ("master/core/src/frameworks/table/framework.rs", "Framework"),
    ("master/core/src/offers/table.rs", "Offers"),
    ("master/core/src/operations/table.rs", "Operations"),
    ("master/core/src/tasks/table.rs", "Tasks"),
];

/// `cargo xtask law`.
///
/// # Errors
/// Fails with a list of all violations, or if cargo cannot report the dependencies.
pub fn run() -> Result<()> {
    let metadata = Metadata::read()?;
    let workspace = Workspace::read(&metadata)?;

    let mut violations = workspace.violations();
    violations.extend(features::violations()?);
    violations.extend(test_features::violations(&metadata)?);
    violations.extend(portability::violations()?);
    violations.extend(engine_calls::violations()?);
    violations.extend(stored_names::violations()?);
    violations.extend(module_cycles::violations()?);
    for (path, record) in OWNED_RECORDS {
        let source = std::fs::read_to_string(cargo::root().join(path))
            .with_context(|| format!("cannot read {path}"))?;
        let fields = shared_fields(&source, record)
            .with_context(|| format!("{path} has no struct {record}; update OWNED_RECORDS"))?;
        violations.extend(fields.iter().map(|field| {
            format!("{path}: `{record}::{field}` is visible to other parts; add a method instead")
        }));
    }

    if !violations.is_empty() {
        bail!(
            "the dependency rules of ARCHITECTURE.md are violated:\n  {}",
            violations.join("\n  ")
        );
    }

    let pure_count = workspace.transitive.len();
    println!(
        "the dependency rules hold: {} crates, {pure_count} of them pure",
        workspace.members.len()
    );
    Ok(())
}

/// The dependency graph of the workspace.
#[derive(Default)]
struct Workspace {
    members: BTreeMap<String, Member>,
    /// Transitive dependencies of each crate in `PURE`, the list of crates that must do no I/O.
    transitive: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Default)]
struct Member {
    /// Direct dependencies of the crate itself, not of its tests or its build script.
    dependencies: BTreeSet<String>,
    takes_workspace_lints: bool,
}

impl Workspace {
    fn read(metadata: &Metadata) -> Result<Self> {
        let mut workspace = Workspace::default();
        for package in &metadata.packages {
            let manifest = std::fs::read_to_string(&package.manifest_path)
                .with_context(|| format!("cannot read {}", package.manifest_path.display()))?;
            let own = package.dependencies.iter().filter(|dependency| dependency.kind.is_none());
            let member = Member {
                dependencies: own.map(|dependency| dependency.name.clone()).collect(),
                takes_workspace_lints: takes_workspace_lints(&manifest),
            };
            workspace.members.insert(package.name.clone(), member);
        }

        for name in PURE {
            // Use `cargo tree` for one package. `cargo metadata` would merge the features of all
            // workspace members, and so list dependencies that this crate does not have by itself.
            let arguments = ["tree", "--package", name, "--edges", "normal", "--prefix", "none"];
            let tree = cargo::read(cargo::command(arguments))?;
            let crate_names = tree.lines().filter_map(|line| line.split_whitespace().next());
            let transitive =
                crate_names.filter(|crate_name| crate_name != name).map(str::to_owned).collect();
            workspace.transitive.insert(name.to_string(), transitive);
        }
        Ok(workspace)
    }

    fn violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for (name, transitive) in &self.transitive {
            for impure in transitive.iter().filter(|dependency| is_impure(dependency)) {
                violations.push(format!(
                    "{name} must be free of I/O, clocks and randomness, but depends on {impure}"
                ));
            }
        }

        for (name, member) in &self.members {
            for dependency in &member.dependencies {
                violations.extend(self.violation(name, dependency));
            }
            let has_own_lints = OWN_LINTS.iter().any(|(listed, _)| listed == name);
            if !member.takes_workspace_lints && !has_own_lints {
                violations.push(format!("{name} lacks `[lints] workspace = true`"));
            }
        }
        violations
    }

    fn violation(&self, name: &str, dependency: &str) -> Option<String> {
        let may_use_both = MAY_USE_MASTER_AND_AGENT.contains(&name);
        let sides = (side(name), side(dependency));
        if let (own_side, Some(other)) = sides
            && own_side != Some(other)
            && !may_use_both
        {
            return Some(format!("{name} is not part of the {other}, but depends on {dependency}"));
        }

        if name == "xtask" && self.members.contains_key(dependency) {
            return Some(format!(
                "xtask must not depend on product crates, but depends on {dependency}"
            ));
        }
        if name.starts_with("mezzo-router") && dependency.starts_with("mezzo-apps") {
            return Some(format!(
                "{name} must not depend on {dependency}; move shared types to router/protocol"
            ));
        }
        if STANDALONE.contains(&dependency) {
            return Some(format!("{dependency} is a standalone tool, but {name} depends on it"));
        }
        if sides == (Some("agent"), Some("agent")) && !is_lower_layer(name, dependency) {
            return Some(format!(
                "{name} must not depend on {dependency}; see AGENT_LAYERS in xtask/src/dependency_rules.rs"
            ));
        }

        let owner = ONE_IMPORTER.iter().find(|(reserved, _)| *reserved == dependency)?.1;
        if name == owner || OTHER_IMPORTERS.contains(&(dependency, name)) {
            return None;
        }
        Some(format!("only {owner} may depend on {dependency}, but {name} depends on it"))
    }
}

/// Returns `"master"` or `"agent"` if the crate `name` is part of that daemon, and `None` for all
/// other crates.
fn side(name: &str) -> Option<&'static str> {
    ["master", "agent"].into_iter().find(|side| {
        let suffix = name.strip_prefix("mezzo-").and_then(|rest| rest.strip_prefix(side));
        suffix.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    })
}

fn is_lower_layer(name: &str, dependency: &str) -> bool {
    let Some(part) = dependency.strip_prefix("mezzo-agent-") else { return false };
    AGENT_LAYERS.iter().any(|(layer, allowed)| *layer == name && allowed.contains(&part))
}

/// Returns the `pub` and `pub(crate)` fields of a struct in formatted source code, or `None` if
/// there is no such struct.
fn shared_fields<'a>(source: &'a str, record: &str) -> Option<Vec<&'a str>> {
    let (body, _) = source.split_once(&format!("struct {record} {{\n"))?.1.split_once("\n}")?;
    let shared = body.lines().map(str::trim).filter_map(|line| {
        let field = line.strip_prefix("pub ").or(line.strip_prefix("pub(crate) "))?;
        Some(field.split_once(':')?.0)
    });
    Some(shared.collect())
}

fn is_impure(name: &str) -> bool {
    IMPURE.iter().any(|impure| {
        name.strip_prefix(impure).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    })
}

fn takes_workspace_lints(manifest: &str) -> bool {
    let lines = Vec::from_iter(manifest.lines().map(str::trim));
    lines.windows(2).any(|pair| pair == ["[lints]", "workspace = true"])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(dependencies: &[&str]) -> Member {
        let dependencies = dependencies.iter().map(|name| name.to_string()).collect();
        Member { dependencies, takes_workspace_lints: true }
    }

    fn workspace(members: &[(&str, &[&str])]) -> Workspace {
        let members =
            members.iter().map(|(name, dependencies)| (name.to_string(), member(dependencies)));
        Workspace { members: members.collect(), transitive: BTreeMap::new() }
    }

    #[test]
    fn accepts_allowed_dependencies() {
        let mut valid = workspace(&[
            ("mezzo", &["mezzo-master", "mezzo-agent", "tokio"]),
            ("mezzo-master", &["mezzo-master-core", "mezzo-types", "tokio"]),
            ("mezzo-agent", &["mezzo-agent-core", "mezzo-types"]),
            ("mezzo-agent-containerizer", &["mezzo-agent-container", "cgroups-rs"]),
            ("mezzo-agent-simulated", &["mezzo-agent-core", "mezzo-types", "tokio"]),
            ("mezzo-store", &["rocksdb"]),
            ("xtask", &["anyhow"]),
        ]);
        let pure = BTreeSet::from(["prost".to_owned(), "thiserror".to_owned()]);
        valid.transitive.insert("mezzo-types".to_owned(), pure);
        assert_eq!(valid.violations(), Vec::<String>::new());
    }

    #[test]
    fn reports_each_violation() {
        let cases: &[(&str, &str, &str)] = &[
            ("mezzo-master", "mezzo-agent-core", "not part of the agent"),
            ("mezzo-agent", "mezzo-master", "not part of the master"),
            ("mezzo-types", "mezzo-master-core", "not part of the master"),
            ("mezzo-router-daemon", "mezzo-apps-model", "move shared types"),
            ("mezzo-apps", "mezzo-master-state", "not part of the master"),
            ("mezzo-toolkit", "mezzo-agent-core", "not part of the agent"),
            ("mezzo-master", "rocksdb", "only mezzo-store may"),
            ("mezzo-agent", "raft", "only mezzo-replicated-log may"),
            ("mezzo-agent", "cgroups-rs", "only mezzo-agent-containerizer may"),
            ("mezzo-agent", "mezzo-agent-launcher", "AGENT_LAYERS"),
            ("mezzo-agent-containerizer", "mezzo-agent-core", "AGENT_LAYERS"),
            ("mezzo-agent-container", "mezzo-agent-sys", "AGENT_LAYERS"),
            ("xtask", "mezzo-types", "must not depend on product crates"),
            ("mezzo", "mezzo-agent-simulated", "is a standalone tool"),
        ];

        for (name, dependency, expected) in cases {
            let broken = workspace(&[(name, &[dependency]), ("mezzo-types", &[])]);
            let broken = match *name {
                "mezzo-types" => workspace(&[(name, &[dependency])]),
                _ => broken,
            };
            let violations = broken.violations();
            assert_eq!(violations.len(), 1, "{name} -> {dependency}: {violations:?}");
            assert!(violations[0].contains(expected), "{violations:?} does not say `{expected}`");
        }
    }

    #[test]
    fn finds_fields_that_other_parts_can_access() {
        let source = "struct A {\n    pub a: u8,\n    pub(crate) b: u8,\n    pub(in crate::a) c: u8,\n    d: u8,\n}\n\
                      struct B {\n    pub e: u8,\n}\n";
        assert_eq!(shared_fields(source, "A"), Some(vec!["a", "b"]));
        assert_eq!(shared_fields(source, "C"), None);
    }

    #[test]
    fn finds_transitive_impure_dependencies() {
        let mut broken = workspace(&[("mezzo-master-core", &["mezzo-types"])]);
        let transitive = ["mezzo-types", "tokio-util", "raft-proto"].map(str::to_owned);
        broken.transitive.insert("mezzo-master-core".to_owned(), transitive.into());
        let violations = broken.violations();
        assert_eq!(violations.len(), 2, "{violations:?}");
        assert!(violations.iter().any(|violation| violation.ends_with("depends on tokio-util")));
        assert!(!is_impure("randomness") && !is_impure("timeless") && is_impure("time"));
    }

    #[test]
    fn detects_crate_without_workspace_lints() {
        let mut broken = workspace(&[("mezzo-types", &[]), ("mezzo-agent-sys", &[])]);
        for member in broken.members.values_mut() {
            member.takes_workspace_lints = false;
        }
        assert_eq!(broken.violations(), ["mezzo-types lacks `[lints] workspace = true`"]);
        assert!(takes_workspace_lints("[package]\n\n[lints]\nworkspace = true\n"));
        assert!(!takes_workspace_lints("[lints.rust]\nunsafe_code = \"allow\"\n"));
    }
}
