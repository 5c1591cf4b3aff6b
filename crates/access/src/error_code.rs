//! Codes for the errors that their HTTP or gRPC status does not identify.

use http::HeaderMap;

/// The cause of an error, as a header or as gRPC metadata. Not every error has a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The master knows no leader.
    NoLeader,
    /// The port refuses requests without TLS.
    TlsRequired,
}

impl ErrorCode {
    /// Name of the header.
    pub const HEADER: &str = "mezzo-error";

    /// Returns the value of the header.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoLeader => "no-leader",
            Self::TlsRequired => "tls-required",
        }
    }

    /// Returns the code of a response, unless the code is missing or unknown.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(Self::HEADER)?;
        [Self::NoLeader, Self::TlsRequired].into_iter().find(|code| *value == code.as_str())
    }
}
