//! Checks Mezzo against Mesos' schema, its protobuf and JSON encodings, and a real Mesos client.
//!
//! | Module | Checks |
//! |---|---|
//! | `schema` | Every message, field, default and enum value of Mesos' v1 API |
//! | `vectors` | Each call and event in both encodings, byte for byte |
//! | `records` | The records that the daemons store, byte for byte |
//! | `pymesos` | A client from PyPI and its traffic with the daemons (`transcript`, `wiretap`) |
//!
//! The tables and vectors are independent of Mezzo. They were made from Mesos' own `.proto` files
//! with Google's protobuf for Python; see `tests/conformance/README.md`.

mod pymesos;
mod records;
mod schema;
mod transcript;
mod vectors;
mod wiretap;
