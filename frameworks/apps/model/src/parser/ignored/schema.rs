//! The keys that an object of a definition may have. Most come from the serde implementations, so a
//! new field needs no entry here.

use std::cell::Cell;
use std::iter::once;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

use crate::App;
use crate::parser::old_notation::OldNotation;
use crate::parser::pod_notation::CONSTRAINT_KEYS;

type KnownKeys = &'static [&'static str];

/// Returns the keys of the object to which the keys `path` lead. An empty result allows any key, as
/// in `labels`.
pub(super) fn known_keys(path: &[&str], is_pod: bool) -> Vec<&'static str> {
    [fields::<App>(path), fields::<OldNotation>(path), keys_without_field(path, is_pod)].concat()
}

/// Covers the notation of pods, untagged enums, and the keys of Marathon that Mezzo does not store.
fn keys_without_field(path: &[&str], is_pod: bool) -> KnownKeys {
    match path {
        [] if is_pod => {
            &["environment", "scaling", "scheduling", "linuxInfo", "legacySharedCgroups"]
        }
        [] => &["storeUrls"],
        ["ipAddress"] => &["groups"],
        ["containers", "image"] => &["labels"],
        ["scaling"] => &["kind", "instances"],
        ["scheduling"] => {
            &["backoff", "upgrade", "placement", "killSelection", "unreachableStrategy"]
        }
        ["scheduling", "backoff"] => &["backoff", "backoffFactor", "maxLaunchDelay"],
        ["scheduling", "upgrade"] => fields::<App>(&["upgradeStrategy"]),
        ["scheduling", "placement"] => &["constraints", "acceptedResourceRoles"],
        ["scheduling", "placement", "constraints"] => &CONSTRAINT_KEYS,
        ["unreachableStrategy"] | ["scheduling", "unreachableStrategy"] => {
            &["inactiveAfterSeconds", "expungeAfterSeconds"]
        }
        ["env" | "environment", _] | ["containers", "environment", _] => &["secret"],
        _ => &[],
    }
}

/// Returns the fields of the struct at `path` in `T`.
fn fields<T: DeserializeOwned>(path: &[&str]) -> KnownKeys {
    let found = Cell::default();
    // The probe supplies no values, so the result has no meaning.
    let _ = T::deserialize(Probe { path, found: &found });
    found.get()
}

/// A deserializer that follows `path`, through options and lists, and records the fields that serde
/// expects there.
#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [&'a str],
    found: &'a Cell<KnownKeys>,
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("end of the path"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::<_, Error>::new(once(self)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Some((key, path)) = self.path.split_first() else {
            return self.deserialize_any(visitor);
        };
        visitor.visit_map(MapDeserializer::<_, Error>::new(once((*key, Probe { path, ..self }))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: KnownKeys,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.path.is_empty() {
            self.found.set(fields);
        }
        self.deserialize_map(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct tuple tuple_struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
