//! Compose files. `reference` and `suite` belong to the suite `compose`.

pub(crate) mod checkout;
mod dev;
mod dry_run;
mod failed_releases;
mod lifecycle;
mod mounts;
mod reference;
mod settings;
mod shared_volumes;
mod suite;
