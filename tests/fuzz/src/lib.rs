//! Fuzz targets, one for each kind of external input.
//!
//! A target panics if a property is violated; rejecting the input is fine. `cargo fuzz` runs the
//! targets for hours (`libfuzzer/`). The test `fuzz` runs them for a minute in every test run and
//! also limits the memory used per input.
//!
//! The default tests run each target on its samples and 300 mutations, and the suite `seeds` on
//! 2,000. The target `launches` takes definitions of apps, pods and services through the schedulers
//! to their launches, within a fixed amount of memory.
//!
//! For a new parser, add a target function with sample inputs, which the fuzzer mutates. List it in
//! `TARGETS`, and add an entry point in `libfuzzer/fuzz_targets`.

mod agent;
mod apps;
mod compose;
mod enrollment;
mod framework_state;
mod framing;
mod launcher;
mod launches;
mod layers;
mod logs;
mod master;
mod master_world;
mod messages;
mod mutate;
mod notifications;
mod packages;
mod plausible;
mod seeds;
mod text;
mod v0;
mod web;

pub use mutate::{Rng, mutate};

/// A fuzz target.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// The name for `cargo fuzz run NAME`.
    pub name: &'static str,
    /// Panics when a property does not hold.
    pub body: fn(&[u8]),
    /// Returns the seed corpus of valid inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    Target { name: "recordio", body: framing::recordio, seeds: seeds::records },
    Target { name: "json", body: messages::json, seeds: seeds::json },
    Target { name: "protobuf", body: messages::protobuf, seeds: seeds::protobuf },
    Target { name: "json_answers", body: messages::json_answers, seeds: seeds::json_answers },
    Target {
        name: "protobuf_answers",
        body: messages::protobuf_answers,
        seeds: seeds::protobuf_answers,
    },
    Target { name: "resources", body: text::resources, seeds: seeds::resources },
    Target { name: "label_selectors", body: text::label_selectors, seeds: seeds::label_selectors },
    Target { name: "attributes", body: text::attributes, seeds: seeds::attributes },
    Target { name: "app_definitions", body: apps::definitions, seeds: apps::seeds },
    Target { name: "compose_files", body: compose::files, seeds: compose::seeds },
    Target { name: "service_packages", body: packages::manifests, seeds: packages::seeds },
    Target { name: "launches", body: launches::definitions, seeds: launches::seeds },
    Target { name: "agent_records", body: agent::records, seeds: seeds::agent_records },
    Target { name: "agent_messages", body: agent::messages, seeds: seeds::agent_messages },
    Target { name: "master_records", body: master::records, seeds: seeds::master_records },
    Target { name: "master_inputs", body: master::inputs, seeds: seeds::master_inputs },
    Target { name: "master_calls", body: master_world::messages, seeds: seeds::tapes },
    Target { name: "offer_operations", body: master_world::operations, seeds: seeds::tapes },
    Target {
        name: "state_calls",
        body: framework_state::calls,
        seeds: framework_state::call_seeds,
    },
    Target {
        name: "dns_query",
        body: framework_state::dns_query,
        seeds: framework_state::dns_seeds,
    },
    Target { name: "launcher_packets", body: launcher::packets, seeds: seeds::launcher_packets },
    Target { name: "image_layers", body: layers::archive, seeds: layers::seeds },
    Target { name: "log_pages", body: logs::pages, seeds: logs::seeds },
    Target {
        name: "webhook_templates",
        body: notifications::templates,
        seeds: notifications::seeds,
    },
    Target { name: "v0_messages", body: v0::messages, seeds: v0::seeds },
    Target { name: "join_requests", body: enrollment::requests, seeds: enrollment::seeds },
    Target { name: "web_queries", body: web::queries, seeds: web::seeds },
];

/// Runs the target `name` on one input.
///
/// # Panics
/// Panics if the target does not exist, which is a mistake in `libfuzzer/`.
pub fn run(name: &str, data: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    (target.expect("the fuzz target should exist").body)(data);
}

/// Splits an input into pieces. Each piece has a kind byte, a two-byte length and a payload.
fn pieces(mut data: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let [kind, low, high, rest @ ..] = data else { return None };
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (piece, rest) = rest.split_at(length);
        data = rest;
        Some((*kind, piece))
    })
}

/// The inverse of [`pieces`].
fn join(pieces: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (kind, piece) in pieces {
        out.push(*kind);
        out.extend(u16::try_from(piece.len()).unwrap_or(u16::MAX).to_le_bytes());
        out.extend(piece);
    }
    out
}
