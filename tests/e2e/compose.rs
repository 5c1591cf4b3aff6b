//! Compose files. `reference` belongs to the suite `compose`.

pub(crate) mod checkout;
mod dev;
mod dry_run;
mod lifecycle;
mod memory;
mod mounts;
mod reference;
mod settings;
