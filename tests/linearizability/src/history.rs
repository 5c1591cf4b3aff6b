//! The [`History`] of client operations, and its linearizability check.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::zone::{Zone, find_conflict};

/// A read or write of a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call<V> {
    /// Writes a value, which must be unique for this register.
    Write(V),
    /// A read that returned this value.
    Read(V),
}

/// One call of one client. All times come from the same clock, in any unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation<V> {
    pub client: u64,
    pub call: Call<V>,
    pub invoked: u64,
    /// Time of the response, or `None` if the outcome is unknown. Omit unanswered reads from the
    /// history.
    pub returned: Option<u64>,
}

impl<V> Operation<V> {
    fn end(&self) -> u64 {
        self.returned.unwrap_or(u64::MAX)
    }
}

/// The reason why a history is not linearizable, with the conflicting operations.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("register {key}: {read} saw a value that was never written")]
    NeverWritten { key: String, read: String },
    #[error("register {key}: {read} saw a value before {write} began")]
    ReadBeforeWrite { key: String, read: String, write: String },
    #[error(
        "register {key}: an overwritten value reappeared: {first} and {last} have the same \
         value, but {other} took effect between them"
    )]
    ValueReappeared { key: String, first: String, last: String, other: String },
    #[error(
        "register {key}: {again} repeats the value of {write}; each write in a history \
         needs a new value"
    )]
    WrittenTwice { key: String, write: String, again: String },
}

/// The operations on a set of registers that have the same initial value.
#[derive(Debug, Clone)]
pub struct History<K, V> {
    initial: V,
    registers: BTreeMap<K, Vec<Operation<V>>>,
}

impl<K: Ord + Debug, V: Ord + Clone + Debug> History<K, V> {
    pub fn new(initial: V) -> Self {
        Self { initial, registers: BTreeMap::new() }
    }

    /// Adds an operation. Operations may be added in any order.
    pub fn push(&mut self, key: K, operation: Operation<V>) {
        self.registers.entry(key).or_default().push(operation);
    }

    pub fn len(&self) -> usize {
        self.registers.values().map(Vec::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.registers.is_empty()
    }

    /// # Errors
    /// Returns the first violation found.
    pub fn check(&self) -> Result<(), Violation> {
        for (key, operations) in &self.registers {
            self.check_register(key, operations)?;
        }
        Ok(())
    }

    fn check_register(&self, key: &K, operations: &[Operation<V>]) -> Result<(), Violation> {
        let key = || format!("{key:?}");
        let call = Call::Write(self.initial.clone());
        let initial = Operation { client: 0, call, invoked: 0, returned: Some(0) };
        let mut zones = BTreeMap::from([(&self.initial, Zone::new(&initial, 0, 0))]);
        for operation in operations {
            let Call::Write(value) = &operation.call else { continue };
            let zone = Zone::new(operation, operation.invoked, operation.end());
            if let Some(earlier) = zones.insert(value, zone) {
                let write = describe(earlier.write);
                let again = describe(operation);
                return Err(Violation::WrittenTwice { key: key(), write, again });
            }
        }

        for operation in operations {
            let Call::Read(value) = &operation.call else { continue };
            let read = || describe(operation);
            let Some(zone) = zones.get_mut(value) else {
                return Err(Violation::NeverWritten { key: key(), read: read() });
            };
            if operation.end() < zone.write.invoked {
                let write = describe(zone.write);
                return Err(Violation::ReadBeforeWrite { key: key(), read: read(), write });
            }
            zone.add(operation, operation.invoked, operation.end());
        }

        match find_conflict(zones.into_values().collect()) {
            None => Ok(()),
            Some(conflicting) => {
                let [first, last, other] = conflicting.map(describe);
                Err(Violation::ValueReappeared { key: key(), first, last, other })
            }
        }
    }
}

fn describe<V: Debug>(operation: &Operation<V>) -> String {
    let Operation { client, call, invoked, returned } = operation;
    let returned = returned.map_or("?".to_owned(), |moment| moment.to_string());
    format!("{call:?} of client {client} at {invoked}..{returned}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use Call::{Read, Write};

    fn history(operations: &[(Call<u8>, u64, Option<u64>)]) -> History<&'static str, u8> {
        let mut history = History::new(0);
        for (client, (call, invoked, returned)) in operations.iter().enumerate() {
            let client = client as u64;
            let call = *call;
            let invoked = *invoked;
            let returned = *returned;
            history.push("r", Operation { client, call, invoked, returned });
        }
        history
    }

    #[track_caller]
    fn check(operations: &[(Call<u8>, u64, Option<u64>)], expected: &str) {
        match history(operations).check() {
            Ok(()) => assert_eq!(expected, "", "the checker found no violation"),
            Err(violation) => {
                let text = violation.to_string();
                assert!(!expected.is_empty() && text.contains(expected), "{text}");
            }
        }
    }

    #[test]
    fn accepts_linearizable_histories() {
        check(&[], "");
        check(&[(Read(0), 1, Some(2)), (Write(1), 3, Some(4)), (Read(1), 5, Some(6))], "");
        // During a write, reads may return either value, but never the old value after the new
        // value.
        check(&[(Write(1), 1, Some(9)), (Read(0), 2, Some(3)), (Read(1), 4, Some(5))], "");
        // An unanswered write may take effect at any time, or never.
        check(&[(Write(1), 1, None), (Read(0), 5, Some(6)), (Read(1), 8, Some(9))], "");
        check(&[(Write(1), 1, None), (Read(0), 5, Some(6)), (Read(0), 8, Some(9))], "");
    }

    #[test]
    fn rejects_non_linearizable_histories() {
        // A read returns the initial value after a write has completed: either the write was lost
        // or the read is stale.
        check(&[(Write(1), 1, Some(2)), (Read(0), 3, Some(4))], "overwritten value reappeared");
        check(&[(Read(7), 1, Some(2))], "never written");
        check(&[(Read(1), 1, Some(2)), (Write(1), 3, Some(4))], "before");
        check(
            &[(Write(1), 1, Some(9)), (Read(1), 2, Some(3)), (Read(0), 4, Some(5))],
            "reappeared",
        );
        check(
            &[(Write(1), 1, None), (Read(1), 5, Some(6)), (Read(0), 8, Some(9))],
            "overwritten value reappeared",
        );
        check(&[(Write(1), 1, Some(2)), (Write(1), 3, Some(4))], "new value");
    }

    /// Checks linearizability by trying all orders.
    fn is_linearizable(value: u8, remaining: &[(Call<u8>, u64, Option<u64>)]) -> bool {
        // The remaining operations are all writes with an unknown outcome. Such writes may never
        // take effect, so the order is complete.
        if remaining.iter().all(|(_, _, returned)| returned.is_none()) {
            return true;
        }

        let first_end = remaining.iter().filter_map(|(_, _, returned)| *returned).min();
        (0..remaining.len()).any(|index| {
            let (call, invoked, _) = remaining[index];
            let is_next = first_end.is_none_or(|end| invoked <= end);
            let rest = || [&remaining[..index], &remaining[index + 1..]].concat();
            match call {
                _ if !is_next => false,
                Write(written) => is_linearizable(written, &rest()),
                Read(read_value) => read_value == value && is_linearizable(value, &rest()),
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn agrees_with_exhaustive_search(
            drawn in proptest::collection::vec((0_u8..5, 1_u64..12, 0_u64..6, 0_u8..6), 1..7)
        ) {
            let mut written = 0;
            let mut operations = Vec::new();
            for (value, invoked, length, kind) in drawn {
                let end = Some(invoked + length);
                operations.push(match kind {
                    0..3 => (Read(value), invoked, end),
                    kind => {
                        written += 1;
                        (Write(written), invoked, if kind < 5 { end } else { None })
                    }
                });
            }

            let found = history(&operations).check();
            prop_assert_eq!(found.is_ok(), is_linearizable(0, &operations), "{:?}", found);
        }
    }
}
