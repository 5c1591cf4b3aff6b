//! End-to-end tests with real processes, a real kernel and real clients. Run them as root.

mod api;
mod apps;
mod attacks;
mod clients;
mod comparisons;
#[path = "../conformance/mod.rs"]
mod conformance;
mod diagnostics;
mod disks;
mod drivers;
mod enrollment;
mod exec;
mod false_alarms;
mod framework;
mod images;
mod languages;
mod lending;
mod nested;
mod networks;
mod package;
mod plugins;
mod pods;
mod recovery;
mod relay;
mod security;
mod services;
mod setup;
mod shop;
mod tasks;
mod v0;
mod web;
mod zookeeper;
