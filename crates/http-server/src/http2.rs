//! Limits for HTTP/2 that hyper does not enforce.
//!
//! | Module | Contents |
//! |---|---|
//! | `control_frames` | the rate limit for HTTP/2 control frames |
//! | `frame_scanner` | finding frame headers in the received bytes |
//! | `request_frames` | HTTP/2 DATA frames and trailers |
//! | `requests` | running requests in the connection's task |
//! | `stream_pacer` | the rate at which HTTP/2 streams are opened |
//! | `unread_data` | data that no handler has read |
//! | `wakeups` | the wake-ups that a connection causes itself |

pub(crate) mod control_frames;
pub(crate) mod frame_scanner;
pub(crate) mod request_frames;
pub(crate) mod requests;
pub(crate) mod stream_pacer;
pub(crate) mod unread_data;
mod wakeups;
