//! The choice between gRPC and HTTP.

/// The protocol between a client and a server. All transports carry the same messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Transport {
    /// gRPC: one HTTP/2 connection, on which every call gets an answer. Mezzo only.
    #[default]
    Grpc,
    /// Mesos' v1 HTTP API with protobuf bodies. Works with both Mezzo and Mesos.
    Http,
    /// Mesos' v1 HTTP API with JSON bodies. Slower than protobuf, but readable on the wire.
    HttpJson,
}

impl std::fmt::Display for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Transport::Grpc => "gRPC",
            Transport::Http => "HTTP",
            Transport::HttpJson => "HTTP with JSON",
        })
    }
}
