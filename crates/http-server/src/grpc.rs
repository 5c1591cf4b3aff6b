//! Checks gRPC requests, and reads and writes their messages.
//!
//! | Module | Contents |
//! |---|---|
//! | `frames` | timeouts and memory of gRPC messages |
//! | `grpc_requests` | the HTTP method and content type that gRPC requires |
//! | `messages` | reading long-lived gRPC streams |
//! | `outgoing_messages` | writing long-lived gRPC streams |

pub(crate) mod frames;
pub(crate) mod grpc_requests;
pub(crate) mod messages;
pub(crate) mod outgoing_messages;
