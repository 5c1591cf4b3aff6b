//! JSON shapes that `derive(Serialize)` and the standard collections do not provide.

use std::cell::Cell;

use serde::{Serialize, Serializer};

/// A list that builds each item only when it is written, because a tree of values takes ten times
/// the memory of its JSON. It can be serialized once.
pub(crate) struct Lazy<I>(Cell<Option<I>>);

impl<I> Lazy<I> {
    pub(crate) fn new(items: I) -> Self {
        Self(Cell::new(Some(items)))
    }
}

impl<I: Iterator<Item: Serialize>> Serialize for Lazy<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.take().into_iter().flatten())
    }
}

/// An object whose keys keep their order. The keys must be unique.
pub(crate) struct Object<K, V>(pub(crate) Vec<(K, V)>);

impl<K: Serialize, V: Serialize> Serialize for Object<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// Written as `{}`.
#[derive(Serialize)]
pub(crate) struct EmptyObject {}

/// Written as `[]`.
pub(crate) type EmptyList = [(); 0];

/// Serializes a value for a caller that cannot report an error.
///
/// # Panics
///
/// Panics if JSON cannot represent the type, for example a map with structs as keys.
pub(crate) fn to_string(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the type has a JSON representation")
}
