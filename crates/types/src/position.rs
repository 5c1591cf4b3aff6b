//! Durability positions, which hold a message back until the state it depends on is persisted.

use std::fmt;

/// The sequence number of a `Persist` effect (a state machine's request to write to disk), counted
/// from 1. A message that carries a position is sent only once all `Persist` effects up to that
/// position are durable. A message with position 0 is sent immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

impl Position {
    /// The position of a message that does not depend on any `Persist` effect.
    pub const NONE: Position = Position(0);

    /// Returns the sequence number of the next `Persist` effect (request to write to disk).
    pub fn next(self) -> Position {
        Position(self.0 + 1)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
