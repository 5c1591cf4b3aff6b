//! The resources that a room consists of.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub};

use mezzo_toolkit::Demand;
use mezzo_types::{Resources, Scalar};

/// CPUs and memory. Each operation treats the two separately, and no amount falls below zero.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Size {
    cpus: Scalar,
    mem_mb: Scalar,
}

impl Size {
    pub fn of(demand: &Demand) -> Size {
        Size { cpus: demand.cpus, mem_mb: demand.mem_mb }
    }

    pub fn of_resources(resources: &Resources) -> Size {
        Size { cpus: resources.cpus(), mem_mb: resources.mem_mb() }
    }

    pub fn demand(self, role: &str) -> Demand {
        Demand { role: role.to_owned(), cpus: self.cpus, mem_mb: self.mem_mb, ..Demand::default() }
    }

    pub fn covers(self, other: Size) -> bool {
        self.max(other) == self
    }

    pub fn max(self, other: Size) -> Size {
        self.combine(other, Scalar::max)
    }

    pub fn min(self, other: Size) -> Size {
        self.combine(other, Scalar::min)
    }

    fn combine(self, other: Size, operation: fn(Scalar, Scalar) -> Scalar) -> Size {
        Size {
            cpus: operation(self.cpus, other.cpus),
            mem_mb: operation(self.mem_mb, other.mem_mb),
        }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        self.combine(other, Scalar::saturating_add)
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        *self = *self + other;
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        self.combine(other, Scalar::saturating_sub)
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), Size::add)
    }
}
