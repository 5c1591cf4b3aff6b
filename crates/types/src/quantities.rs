//! Scalar amounts by name, without reservations or other properties. Used for shares, quotas and
//! totals.

use std::fmt;

use crate::Scalar;
use crate::resource::ResourceName;

/// Amounts by resource name, sorted; a name that is absent has amount zero.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Quantities(Vec<(ResourceName, Scalar)>);

impl Quantities {
    pub const fn new() -> Quantities {
        Quantities(Vec::new())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ResourceName, Scalar)> {
        self.0.iter().map(|(name, scalar)| (name, *scalar))
    }

    pub fn get(&self, name: &ResourceName) -> Scalar {
        self.position(name).map(|index| self.0[index].1).unwrap_or_default()
    }

    pub fn add(&mut self, name: &ResourceName, amount: Scalar) {
        if amount.is_zero() {
            return;
        }
        match self.position(name) {
            Ok(index) => self.0[index].1 = self.0[index].1.saturating_add(amount),
            Err(index) => self.0.insert(index, (name.clone(), amount)),
        }
    }

    pub fn add_all(&mut self, other: &Quantities) {
        for (name, amount) in other.iter() {
            self.add(name, amount);
        }
    }

    /// Subtracts `amount`, saturating at zero.
    pub fn subtract(&mut self, name: &ResourceName, amount: Scalar) {
        let Ok(index) = self.position(name) else { return };
        self.0[index].1 = self.0[index].1.saturating_sub(amount);
        if self.0[index].1.is_zero() {
            self.0.remove(index);
        }
    }

    pub fn subtract_all(&mut self, other: &Quantities) {
        for (name, amount) in other.iter() {
            self.subtract(name, amount);
        }
    }

    pub fn contains(&self, other: &Quantities) -> bool {
        other.iter().all(|(name, amount)| self.get(name) >= amount)
    }

    fn position(&self, name: &ResourceName) -> Result<usize, usize> {
        self.0.binary_search_by(|(entry_name, _)| entry_name.cmp(name))
    }
}

impl FromIterator<(ResourceName, Scalar)> for Quantities {
    fn from_iter<I: IntoIterator<Item = (ResourceName, Scalar)>>(amounts: I) -> Self {
        let mut quantities = Quantities::new();
        for (name, amount) in amounts {
            quantities.add(&name, amount);
        }
        quantities
    }
}

impl fmt::Display for Quantities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, amount)) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{name}:{amount}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Quantities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_name_equals_zero_amount() {
        let one_cpu = Quantities::from_iter([(ResourceName::CPUS, Scalar::ONE)]);
        let mut sum = one_cpu.clone();
        sum.add(&ResourceName::MEM, Scalar::from_units(64));
        assert_eq!(sum.to_string(), "cpus:1; mem:64");
        assert!(sum.contains(&one_cpu) && !one_cpu.contains(&sum));
        sum.subtract_all(&one_cpu);
        assert_eq!(sum.to_string(), "mem:64");
        assert_eq!(sum.get(&ResourceName::CPUS), Scalar::ZERO);
        sum.subtract_all(&Quantities::from_iter([(ResourceName::MEM, Scalar::from_units(65))]));
        assert!(sum.is_empty());
    }
}
