//! Compiles `mezzo-helper` as a static program. Cargo cannot link a single target statically, nor
//! embed a target in another, so this script calls cargo's `rustc` directly.

use std::env::var_os;
use std::path::Path;
use std::process::Command;

const OPTIONS: [&str; 5] = [
    "-Ctarget-feature=+crt-static",
    "-Crelocation-model=static",
    "-Cpanic=abort",
    "-Copt-level=s",
    "-Cstrip=symbols",
];

fn main() {
    println!("cargo::rerun-if-changed=program");
    let variable = |name| var_os(name).expect("cargo sets the variable for build scripts");
    let mut compiler = Command::new(variable("RUSTC"));
    compiler.args(["program/main.rs", "--edition=2024", "--target"]).arg(variable("TARGET"));
    compiler.args(OPTIONS).arg("-o").arg(Path::new(&variable("OUT_DIR")).join("mezzo-helper"));
    compiler.args(var_os("RUSTC_LINKER").map(|linker| format!("-Clinker={}", linker.display())));
    let status = compiler.status().expect("rustc should start");
    assert!(status.success(), "could not compile mezzo-helper: {compiler:?} ended with {status}");
}
