//! Limits without I/O: [`Budget`] for amounts, [`Shares`] for a tenant's part of a capacity, and
//! [`TokenBucket`] for rates. `mezzo-permits` limits concurrent work.

mod budget;
mod shares;
mod token_bucket;

pub use budget::Budget;
pub use shares::{Excess, Shares, fits_share, room_in_share, share_of};
pub use token_bucket::{Rate, TokenBucket};
