//! Tests of the engine against a model of a cluster.

mod admission;
mod backups;
mod checker;
mod cluster;
mod demands;
mod faults;
mod journal;
mod machines;
mod packages;
mod passwords;
mod plans;
mod ports;
mod records;
mod releases;
mod requests;
mod restores;
mod simulation;
mod sizes;
mod world;
