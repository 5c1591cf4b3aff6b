//! Compose files. `reference` belongs to the suite `compose`.

mod dev;
mod reference;
