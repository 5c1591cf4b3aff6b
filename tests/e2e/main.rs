//! End-to-end tests with real processes, a real kernel and real clients. Run them as root.

mod api;
mod attacks;
mod clients;
mod disks;
mod framework;
mod images;
mod recovery;
mod security;
mod tasks;
