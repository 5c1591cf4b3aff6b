//! The value of a resource: a scalar, ranges or a set.

use std::fmt;

use crate::{ItemSet, Ranges, Scalar};

/// The value of a resource. Values of different kinds never mix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    Scalar(Scalar),
    Ranges(Ranges),
    Set(ItemSet),
}

impl Value {
    /// Returns a number for the kind of value (scalar, ranges or set), for sorting and comparing.
    pub(crate) fn kind(&self) -> u8 {
        match self {
            Value::Scalar(_) => 0,
            Value::Ranges(_) => 1,
            Value::Set(_) => 2,
        }
    }

    /// Returns whether the value is zero or has no elements.
    pub fn is_empty(&self) -> bool {
        match self {
            Value::Scalar(scalar) => scalar.is_zero(),
            Value::Ranges(ranges) => ranges.is_empty(),
            Value::Set(set) => set.is_empty(),
        }
    }

    /// Returns whether `other` is of the same kind and fully contained in this value.
    pub fn contains(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Scalar(held), Value::Scalar(wanted)) => held >= wanted,
            (Value::Ranges(held), Value::Ranges(wanted)) => held.contains(wanted),
            (Value::Set(held), Value::Set(wanted)) => held.contains(wanted),
            _ => false,
        }
    }

    /// Adds `other`, which must be of the same kind.
    pub(crate) fn add(&mut self, other: &Value) {
        match (self, other) {
            (Value::Scalar(held), Value::Scalar(added)) => *held = held.saturating_add(*added),
            (Value::Ranges(held), Value::Ranges(added)) => held.add(added),
            (Value::Set(held), Value::Set(added)) => held.add(added),
            _ => debug_assert!(
                false,
                "cannot add resource values of different types (scalar, ranges, set)"
            ),
        }
    }

    /// Subtracts `other`, which `self` must contain.
    pub(crate) fn subtract(&mut self, other: &Value) {
        match (self, other) {
            (Value::Scalar(held), Value::Scalar(removed)) => *held = held.saturating_sub(*removed),
            (Value::Ranges(held), Value::Ranges(removed)) => held.subtract(removed),
            (Value::Set(held), Value::Set(removed)) => held.subtract(removed),
            _ => debug_assert!(
                false,
                "cannot subtract resource values of different types (scalar, ranges, set)"
            ),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Scalar(scalar) => scalar.fmt(f),
            Value::Ranges(ranges) => ranges.fmt(f),
            Value::Set(set) => set.fmt(f),
        }
    }
}
