//! The HTTP client for the app scheduler and the service scheduler.

mod client;
mod location;

pub(crate) use client::{Client, RequestError};
pub(crate) use mezzo_sdk::scheduler_candidates as candidates;
