//! Compares the counted costs of operations with their budgets in `budgets.txt`.
//!
//! A test collects the [`Counts`] of an [`Operation`], and removes their noise with a [`Floor`].
//! `docs/develop/testing.md` describes the counts, and how to record new budgets.

mod budgets;
mod counts;
mod floor;
mod operation;

pub use counts::{AGENTS_FEW, AGENTS_MANY, Counts};
pub use floor::Floor;
pub use operation::Operation;
