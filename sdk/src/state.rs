//! The state that the masters keep for a scheduler: keys, a lease and DNS names.
//!
//! Each copy of a scheduler joins an [`Election`]. The winner gets the [`Lease`], reads its keys
//! and subscribes.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! use mezzo_sdk::state::{Batch, Role};
//! use mezzo_sdk::{Framework, Master, Scheduler};
//!
//! let namespace = Master::connect("127.0.0.1:5050").await?.namespace("example");
//! let mut election = namespace.election("10.0.0.7:8080", Duration::from_secs(10));
//! let lease = loop {
//!     match election.next().await? {
//!         Role::Leader(lease) => break lease,
//!         Role::Standby { leader } => println!("the leader is {leader}"),
//!     }
//! };
//! let scheduler = Scheduler::new("127.0.0.1:5050", Framework::new("example", "nobody"));
//! let (calls, events) = scheduler.lease(&lease).start().await?;
//! lease.write(Batch::new().put("jobs/1", "sleep 1")).await?;
//! lease.release().await?;
//! # Ok(())
//! # }
//! ```

mod batch;
mod election;
mod error;
mod lease;
mod namespace;

pub use self::batch::{BATCH_BYTES_MAX, Batch, VALUE_BYTES_MAX};
pub use self::election::{Election, Role};
pub use self::error::StateError;
pub use self::lease::Lease;
pub use self::namespace::Namespace;
pub use crate::v1::state::{Entry, Name};
