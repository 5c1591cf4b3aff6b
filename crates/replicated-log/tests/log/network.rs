//! Tests of groups whose nodes communicate by gRPC over loopback.

mod concurrent_bootstrap;
mod counter;
mod node;
mod removal;
mod three_nodes;
mod tls;
