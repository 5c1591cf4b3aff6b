//! Sets linker options that reduce the daemons' memory (docs/development/performance.md#idle-memory).

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Development builds must also run with a glibc older than 2.36, which cannot read packed relocations.
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && env::var_os("CARGO_FEATURE_DAEMONS").is_some() {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        // Keep static constructors and cold functions apart from other code. GNU ld always does, and ignores the option.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,keep-text-section-prefix");
    }
}
