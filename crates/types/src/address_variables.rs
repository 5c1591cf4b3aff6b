//! The switch for the variables that name a task's agent and host ports.

/// A task that sets this variable to `false` gets neither `HOST` nor `PORT…`. Many images read
/// these names as the address to listen on.
pub const ADDRESS_VARIABLES_SWITCH: &str = "MEZZO_ADDRESS_VARIABLES";
