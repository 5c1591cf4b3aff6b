//! Tests of the scheduler against a simulated cluster. The [`checker`] watches all of them.

mod admission;
mod checker;
mod cluster;
mod definitions;
mod demands;
mod deployments;
mod growth;
mod instances;
mod jobs;
mod names;
mod network;
mod outages;
mod problems;
mod quotas;
mod records;
mod requests;
mod resize;
mod restore;
mod rollback;
mod secrets;
mod simulation;
mod spares;
mod task;
mod volumes;
mod world;
