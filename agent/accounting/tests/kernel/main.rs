//! Tests of accounting and enforcement on the real kernel. They need root, and use private cgroups,
//! network namespaces and bpffs mounts.

mod addresses;
mod counting;
mod datagrams;
mod devices;
mod fixture;
mod hosts;
mod libbpf;
mod network;
mod offered_ports;
mod ports;
mod processes;
mod survival;
