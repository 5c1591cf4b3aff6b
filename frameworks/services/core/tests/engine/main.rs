//! Tests of the engine against a model of a cluster.

mod checker;
mod cluster;
mod packages;
mod plans;
mod records;
mod simulation;
mod world;
