//! Tests of the scheduler against a simulated cluster. The [`checker`] watches all of them.

mod checker;
mod cluster;
mod definitions;
mod deployments;
mod instances;
mod jobs;
mod records;
mod resize;
mod simulation;
mod task;
mod volumes;
mod world;
