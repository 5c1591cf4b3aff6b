//! Measures the cost of plugins. Each result is a ratio to a cluster without plugins, in
//! alternating rounds.

mod launches;
mod policy;
mod server;

use anyhow::Result;

use crate::launch::{Sizes, runtime};
use crate::result::Measurement;

const REFERENCE: &str = "without plugins";

pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 3 } else { 15 };
    runtime()?.block_on(launches::measure(rounds, sizes.batch, report))?;
    policy::measure(rounds, report)
}
