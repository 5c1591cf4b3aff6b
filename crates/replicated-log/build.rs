//! Compiles the `.proto` file with protox, so that no `protoc` need be installed.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read the variable at run time: with `env!`, a build script that was compiled in another checkout would compile
    // that checkout's `.proto` file.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    println!("cargo::rerun-if-changed=proto");
    let set = protox::compile([root.join("log.proto")], [root])?;
    tonic_prost_build::configure().build_transport(false).bytes(".").compile_fds(set)?;
    Ok(())
}
