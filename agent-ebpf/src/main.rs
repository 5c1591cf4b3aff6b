//! The agent's eBPF programs.
//!
//! - `maps`: all maps, pinned by name;
//! - `scope`: finds the task of a process, a socket or a packet;
//! - `scheduler`, `network`, `block`, `processes`, `memory`: accounting;
//! - `ports`, `devices`: access control;
//! - `addresses`, `backends`, `datagrams`, `keepalive`: stable addresses, for every process in the
//!   agent's cgroup;
//! - `resolver`: the DNS server at 127.0.0.11;
//! - `report`: sends events to the agent.
//!
//! Each program is attached once, to the agent's cgroup or to a tracepoint, and identifies the task
//! by its ancestor cgroup at the tasks' level. Processes outside the agent's cgroup or missing from
//! the maps are neither counted nor restricted, with one exception: a cgroup that is missing from
//! the maps counts as an ended task, and its sockets receive no new connections or datagrams at the
//! ports that the agent offers.
//!
//! The loader reads field offsets from the kernel's BTF, because rustc cannot emit CO-RE
//! relocations.
#![no_std]
#![no_main]
// `core` has no atomic addition for this target, so it needs inline assembly.
#![cfg_attr(target_arch = "bpf", feature(asm_experimental_arch))]

mod addresses;
mod backends;
mod block;
mod datagrams;
mod devices;
mod keepalive;
mod kernel;
mod maps;
mod memory;
mod network;
mod ports;
mod processes;
mod report;
mod resolver;
mod scheduler;
mod scope;

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo) -> ! {
    // The verifier rejects any program that can reach this loop.
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 4] = *b"GPL\0";
