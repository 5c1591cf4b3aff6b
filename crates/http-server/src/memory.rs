//! Limits the memory that requests and responses hold.
//!
//! | Module | Contents |
//! |---|---|
//! | `budget` | memory shared by large requests |
//! | `leases` | responses made of shared chunks |
//! | `partial_body` | timeouts and memory of incomplete bodies |
//! | `request_memory` | the memory of headers and small bodies |
//! | `response_headers` | the memory of response headers |
//! | `response_slots` | the limit on concurrent responses per connection |
//! | `stalled_bodies` | reclaiming memory from stalled bodies |
//! | `unread_responses` | the memory limit for unread responses |

pub(crate) mod budget;
pub(crate) mod leases;
pub(crate) mod partial_body;
pub(crate) mod request_memory;
pub(crate) mod response_headers;
pub(crate) mod response_slots;
pub(crate) mod stalled_bodies;
pub(crate) mod unread_responses;
