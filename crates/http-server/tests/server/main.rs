//! Tests of a running server with misbehaving peers.

mod one_way;
mod slow_handshakes;
mod slow_readers;
mod unauthenticated_streams;
mod unfinished_requests;
