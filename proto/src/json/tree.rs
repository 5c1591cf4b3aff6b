//! A JSON tree that borrows from the input where possible.
//!
//! serde_json does the parsing and limits the nesting depth. Unlike `serde_json::Value`, the tree
//! preserves the order and duplicates of keys. The tree also has a memory limit, because it can be
//! far larger than its input: just two characters (`0,`) create a whole list element.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::error::{JsonError, quoted};
use crate::MAX_DECODED_BYTES;

#[derive(Debug, Clone, PartialEq)]
pub enum Json<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    /// A negative integer. All other integers are `Unsigned`.
    Signed(i64),
    Float(f64),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

pub(super) fn parse(text: &[u8]) -> Result<Json<'_>, JsonError> {
    let remaining_bytes = Cell::new(MAX_DECODED_BYTES);
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let tree = TreeBuilder { remaining_bytes: &remaining_bytes }.deserialize(&mut deserializer);
    match tree.and_then(|tree| deserializer.end().map(|()| tree)) {
        Ok(tree) => Ok(tree),
        Err(_) if remaining_bytes.get() == 0 => Err(JsonError::too_large()),
        Err(error) => Err(JsonError::Syntax { reason: error.to_string() }),
    }
}

impl Json<'_> {
    /// Describes the type and the value for an error message.
    pub(super) fn describe(&self) -> String {
        match self {
            Json::Null => "null".to_owned(),
            Json::Bool(value) => format!("the bool {value}"),
            Json::Unsigned(value) => format!("the number {value}"),
            Json::Signed(value) => format!("the number {value}"),
            Json::Float(value) => format!("the number {value:?}"),
            Json::String(value) => format!("the string {}", quoted(value)),
            Json::Array(_) => "a list".to_owned(),
            Json::Object(_) => "an object".to_owned(),
        }
    }
}

/// Once the tree takes more than this many bytes, the parser frees the spare capacity of each list
/// that it completes. A `Vec` with one element allocates room for four, but the memory budget
/// counts only the elements. Smaller trees keep the spare capacity, to save the reallocation.
const UNTRIMMED_BYTES_MAX: usize = 1 << 20;

/// Builds the tree of a JSON document during parsing, and fails if the tree takes too much memory.
/// `remaining_bytes` is the number of bytes that the tree may still use.
#[derive(Clone, Copy)]
struct TreeBuilder<'c> {
    remaining_bytes: &'c Cell<usize>,
}

impl TreeBuilder<'_> {
    /// Subtracts `size` bytes from the memory that the JSON tree may still use. Fails if too little
    /// is left.
    fn consume_budget<E: serde::de::Error>(self, size: usize) -> Result<(), E> {
        let remaining = self.remaining_bytes.get().checked_sub(size);
        self.remaining_bytes.set(remaining.unwrap_or(0));
        remaining.map(|_| ()).ok_or_else(|| E::custom("too large"))
    }

    fn trimmed<T>(self, mut list: Vec<T>) -> Vec<T> {
        if MAX_DECODED_BYTES - self.remaining_bytes.get() > UNTRIMMED_BYTES_MAX {
            list.shrink_to_fit();
        }
        list
    }
}

impl<'de> DeserializeSeed<'de> for TreeBuilder<'_> {
    type Value = Json<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeBuilder<'_> {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'de>, E> {
        Ok(Json::Unsigned(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'de>, E> {
        Ok(u64::try_from(value).map_or(Json::Signed(value), Json::Unsigned))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'de>, E> {
        Ok(Json::Float(value))
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Borrowed(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = access.next_element_seed(self)? {
            self.consume_budget(size_of::<Json<'_>>())?;
            values.push(value);
        }
        Ok(Json::Array(self.trimmed(values)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some(Name(name)) = access.next_key()? {
            self.consume_budget(size_of::<(Cow<'_, str>, Json<'_>)>())?;
            members.push((name, access.next_value_seed(self)?));
        }
        Ok(Json::Object(self.trimmed(members)))
    }
}

/// An object key, borrowed unless it contains escapes.
struct Name<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NameVisitor;

        impl<'de> Visitor<'de> for NameVisitor {
            type Value = Name<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a name")
            }

            fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Name<'de>, E> {
                Ok(Name(Cow::Borrowed(value)))
            }

            fn visit_str<E>(self, value: &str) -> Result<Name<'de>, E> {
                Ok(Name(Cow::Owned(value.to_owned())))
            }
        }

        deserializer.deserialize_str(NameVisitor)
    }
}
