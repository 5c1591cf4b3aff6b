//! Runs of the simulation over ranges of seeds.

mod deliberate_bugs;
mod masters;
mod seeds;
