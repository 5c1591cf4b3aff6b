//! No request does harm unless it names that harm (`docs/reference/harms.md`).

mod applies;
mod refusals;
