//! Runs of the simulation over ranges of seeds.

mod apps;
mod deliberate_bugs;
mod gangs;
mod masters;
mod seeds;
