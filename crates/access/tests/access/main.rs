//! Tests of TLS and tokens through the public interface.

mod tls;
mod tokens;
