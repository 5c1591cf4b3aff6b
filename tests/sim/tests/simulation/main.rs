//! Runs of the simulation over ranges of seeds.

mod apps;
mod data;
mod deliberate_bugs;
mod gangs;
mod masters;
mod seeds;
