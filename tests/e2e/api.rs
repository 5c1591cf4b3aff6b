//! The APIs of master and agent, for frameworks, executors and operators.

mod allocation;
pub mod executors;
mod framework_state;
pub mod http;
mod mesos_clients;
mod operators;
mod pagination;
mod reads;
mod web_socket;
