//! Tests of the clients against fake masters and agents.

mod executor;
mod operator;
mod subscription;
