//! Fault points: named steps at which a test can kill or delay a daemon.
//!
//! Mark a step with `mezzo_fault_points::hit!("agent.launch.asked")`. A name that is not in
//! [`POINTS`] does not compile. Without the `armed` feature, as in release builds, a mark compiles
//! to nothing. With the feature but without the variables below, a mark costs one relaxed load.
//!
//! [`arm`] reads these environment variables once:
//!
//! - `MEZZO_FAULT_POINTS`: `point=action` or `point=action@n`, separated by semicolons. The action
//!   runs on the n-th hit (counted from 1), or on every hit without `@n`. Actions are `kill`
//!   (SIGKILL) and `sleep(ms)`.
//! - `MEZZO_FAULT_POINTS_ONCE`: a file. `kill` acts only in the process that removes it, so exactly
//!   one process dies.
//! - `MEZZO_FAULT_POINTS_SEEN`: a file to which each point's name is appended on its first hit.
//!
//! The `fail` crate is similar, but takes a lock and hashes a name on each hit, and has no kill
//! action.
//!
//! Every build that includes the crate `mezzo-tests-kills` has the feature, such as `cargo build
//! --workspace` and `cargo xtask kills --release`. Among the packages, only a test package of
//! `cargo xtask dist deb --profile dev` has it.

mod points;

#[cfg(feature = "armed")]
mod armed;

pub use points::{POINTS, Point, index};

#[cfg(feature = "armed")]
pub use armed::{ArmError, TriggerError, arm, reached, variables};

/// Does nothing without the `armed` feature.
///
/// # Errors
/// Never fails without that feature.
#[cfg(not(feature = "armed"))]
pub fn arm() -> Result<(), std::convert::Infallible> {
    Ok(())
}

/// Returns the variables to pass to a child daemon that starts with an empty environment.
#[cfg(not(feature = "armed"))]
pub fn variables() -> impl Iterator<Item = (&'static str, std::ffi::OsString)> {
    std::iter::empty()
}

/// Called by `hit!` when a fault point is reached. Does nothing, because the `armed` feature is
/// disabled.
#[cfg(not(feature = "armed"))]
#[inline(always)]
pub fn reached(_: usize) {}

/// Marks a step: `hit!("agent.launch.asked")`.
#[macro_export]
macro_rules! hit {
    ($name:literal) => {{
        const POINT: usize = $crate::index($name);
        $crate::reached(POINT);
    }};
}
