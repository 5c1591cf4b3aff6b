//! Tests that drive the whole core through a small scripted cluster.

mod absence;
mod accept;
mod admission;
mod agent_budgets;
mod agents;
mod authorization;
mod calls;
mod cluster;
mod departure;
mod description;
mod disconnected;
mod durability;
mod ending;
mod executors;
mod formats;
mod framework_budgets;
mod large_offers;
mod operations;
mod operator_commands;
mod principals;
mod random;
mod sizes;
mod statistics;
mod throttle;
mod unattended;
mod updates;
