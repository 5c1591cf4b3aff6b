//! Limits without I/O: [`Budget`] for amounts, [`fits_share`] for a role's part of an amount, and
//! [`TokenBucket`] for rates. `mezzo-permits` limits concurrent work.

mod budget;
mod share;
mod token_bucket;

pub use budget::Budget;
pub use share::fits_share;
pub use token_bucket::{Rate, TokenBucket};
