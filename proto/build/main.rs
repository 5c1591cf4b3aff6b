//! Compiles the `.proto` files with protox, so that `protoc` is not needed. Also generates the JSON
//! mapping and the tables of required fields, which prost does not provide.

mod from_wire;
mod json;
mod schema;
mod shapes;

use std::path::{Path, PathBuf};

use prost::Message;

/// Fields to store in a `Box`, as `Message.field` or `Message.oneof.field`. They are large and
/// rarely set. Boxing keeps the enclosing struct small. That saves time, because each Rust move
/// copies the struct, and a message is moved about six times while it is handled.
const BOXED: &[&str] = &[
    "mezzo.v1.TaskInfo.lifecycle",
    "mezzo.v1.Resource.disk",
    "mezzo.v1.Offer.Operation.launch_group",
    "mezzo.v1.Offer.Operation.grow_volume",
    "mezzo.v1.Offer.Operation.shrink_volume",
    "mezzo.v1.Offer.Operation.create_disk",
    "mezzo.v1.Offer.Operation.destroy_disk",
    "mezzo.v1.Offer.Operation.resize",
    "mezzo.v1.TaskStatus.size",
    "mezzo.v1.TaskStatus.pause",
    "mezzo.v1.master.LaunchCheck.command",
    "mezzo.v1.master.LaunchCheck.container",
    "mezzo.v1.scheduler.Call.commit",
    "mezzo.v1.scheduler.Call.demand",
    "mezzo.v1.scheduler.Call.resize",
    "mezzo.v1.scheduler.Call.subscribe",
    "mezzo.v1.scheduler.Call.update_framework",
    "mezzo.v1.scheduler.Event.subscribed",
    "mezzo.v1.scheduler.ConnectResponse.message.event",
    "mezzo.internal.v1.AgentToMaster.message.register",
    "mezzo.internal.v1.AgentToMaster.message.status_update",
    "mezzo.internal.v1.AgentToMaster.message.operation_update",
    "mezzo.internal.v1.MasterToAgent.message.run_task",
    "mezzo.internal.v1.MasterToAgent.message.run_task_group",
    "mezzo.internal.v1.MasterToAgent.message.apply_operation",
    "mezzo.internal.v1.MasterToAgent.message.update_framework",
    "mezzo.internal.v1.MasterToAgent.message.prepare_image",
];

/// Messages that hold secret values. `src/redacted.rs` implements their `Debug`.
const REDACTED: [&str; 5] = [
    ".mezzo.v1.Secret.Value",
    ".mezzo.v1.secrets.Certificate",
    ".mezzo.v1.secrets.Set",
    ".mezzo.v1.state.Change",
    ".mezzo.v1.state.Entry",
];

fn main() -> anyhow::Result<()> {
    // Read the variable at run time. `env!` would fix the path at compile time, so a build script
    // cached from another checkout would compile that checkout's files.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let root = root.as_path();
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    println!("cargo::rerun-if-changed=mezzo");
    println!("cargo::rerun-if-changed=build");

    let mut files = Vec::new();
    collect(&root.join("mezzo"), &mut files)?;
    files.sort();
    let mut set = protox::compile(&files, [root])?;

    let schema = schema::Schema::new(&set, BOXED);
    std::fs::write(out.join("json.rs"), json::generate(&schema))?;
    std::fs::write(out.join("shapes.rs"), shapes::generate(&schema))?;

    std::fs::write(out.join("from_wire.rs"), from_wire::generate(&schema, &set))?;

    let mut config = tonic_prost_build::configure();
    for field in BOXED {
        config = config.boxed(format!(".{field}"));
    }
    config
        .codec_path("crate::grpc::CheckedCodec")
        .build_transport(false)
        .bytes(".")
        .skip_debug(REDACTED)
        // With ordered maps, equal messages encode to equal bytes.
        .btree_map(".")
        .client_mod_attribute(".", "#[cfg(feature = \"grpc\")]")
        .server_mod_attribute(".", "#[cfg(feature = \"grpc\")]")
        .compile_fds(set.clone())?;

    // Strip comments and source positions, which clients of gRPC reflection do not need.
    for file in &mut set.file {
        file.source_code_info = None;
    }
    std::fs::write(out.join("descriptors.bin"), set.encode_to_vec())?;
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|e| e == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
