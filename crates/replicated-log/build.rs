//! Compiles the `.proto` file with protox, so that no `protoc` need be installed.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read `CARGO_MANIFEST_DIR` at run time, not with `env!`. Checkouts that share a target
    // directory can reuse one compiled build script, and `env!` would point to the checkout in
    // which the script was compiled.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    println!("cargo::rerun-if-changed=proto");
    let set = protox::compile([root.join("log.proto")], [root])?;
    tonic_prost_build::configure().build_transport(false).bytes(".").compile_fds(set)?;
    Ok(())
}
