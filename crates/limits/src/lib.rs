//! Limits without I/O: [`Budget`] for amounts, and [`TokenBucket`] for rates. `mezzo-permits` limits concurrent work.

mod budget;
mod token_bucket;

pub use budget::Budget;
pub use token_bucket::{Rate, TokenBucket};
