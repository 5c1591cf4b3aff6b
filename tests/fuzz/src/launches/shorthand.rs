//! A notation for large JSON, because mutations of single bytes rarely make a definition larger.
//!
//! The string `"ab*3"` stands for `"ababab"`. The key `"k*2"` stands for the keys `"k0"` and
//! `"k1"`. The list `["*2", ITEM]` stands for two items, in whose strings the index replaces `#`.

use serde_json::{Map, Value};

/// Maximum size of the result, which is above the size of any valid definition.
const BYTES_MAX: usize = 512 << 10;
/// Least size of a value or a key with its punctuation.
const VALUE_BYTES: usize = 4;

/// Returns `None` if the result would be too large.
pub(super) fn expand(value: &Value) -> Option<Value> {
    Expansion { room: BYTES_MAX }.value(value, 0)
}

struct Expansion {
    room: usize,
}

impl Expansion {
    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.room = self.room.checked_sub(bytes)?.checked_sub(VALUE_BYTES)?;
        Some(())
    }

    fn value(&mut self, value: &Value, index: usize) -> Option<Value> {
        match value {
            Value::String(text) => {
                let text = text.replace('#', &index.to_string());
                let (unit, count) = repetition(&text).unwrap_or((text.as_str(), 1));
                self.spend(unit.len().checked_mul(count)?)?;
                Some(unit.repeat(count).into())
            }
            Value::Array(items) => self.list(items, index),
            Value::Object(fields) => self.object(fields, index),
            _ => self.spend(0).map(|()| value.clone()),
        }
    }

    fn list(&mut self, items: &[Value], index: usize) -> Option<Value> {
        self.spend(0)?;
        if let [Value::String(first), item] = items
            && let Some(("", count)) = repetition(first)
        {
            return (0..count).map(|index| self.value(item, index)).collect();
        }
        items.iter().map(|item| self.value(item, index)).collect()
    }

    fn object(&mut self, fields: &Map<String, Value>, index: usize) -> Option<Value> {
        self.spend(0)?;
        let mut expanded = Map::new();
        for (key, value) in fields {
            let Some((stem, count)) = repetition(key) else {
                self.spend(key.len())?;
                expanded.insert(key.clone(), self.value(value, index)?);
                continue;
            };
            for number in 0..count {
                self.spend(stem.len())?;
                expanded.insert(format!("{stem}{number}"), self.value(value, index)?);
            }
        }
        Some(expanded.into())
    }
}

fn repetition(text: &str) -> Option<(&str, usize)> {
    let (unit, count) = text.rsplit_once('*')?;
    Some((unit, count.parse().ok()?))
}
