//! Protects a daemon against DNS rebinding and cross-site requests.
//!
//! | Module | Contents |
//! |---|---|
//! | `page_flags` | the flags for browser access, and the daemon's host names |
//! | `web_pages` | the checks of each request |

pub(crate) mod page_flags;
pub(crate) mod web_pages;
