//! Sets linker options that reduce the daemons' memory
//! (docs/reference/performance.md), and the time that a development build needs to
//! start.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_DAEMONS").is_none() {
        return;
    }

    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        // Keep static constructors and cold functions apart from other code. GNU ld always does,
        // and ignores the option.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,keep-text-section-prefix");
    } else {
        // Unoptimised code has half a million relocations, and the tests start the program
        // thousands of times. At a fixed address it needs none. A release keeps its random address.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
