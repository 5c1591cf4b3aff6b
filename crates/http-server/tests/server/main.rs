//! Tests of a running server with misbehaving peers.

mod slow_handshakes;
mod slow_readers;
mod unauthenticated_streams;
mod unfinished_requests;
