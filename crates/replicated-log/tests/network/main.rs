//! Tests of groups whose nodes communicate by gRPC over loopback.

mod counter;
mod foundings;
mod node;
mod removal;
mod three_nodes;
mod tls;
