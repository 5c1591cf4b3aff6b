//! Tests of the delivery of status updates through the public interface.

mod behaviour;
mod lossy;
