//! Runs Compose projects on a real Docker and on a joined cluster, and compares what their services
//! observe. A scenario has the same expectations on both platforms, unless it asks for the
//! platform: each such question marks a deliberate difference.

mod applications;
mod containers;
mod health;
mod isolation;
mod memory;
mod names;
mod platform;
mod ports;
mod refusals;
mod restarts;
mod storage;
mod testbed;
mod updates;
mod witness;
