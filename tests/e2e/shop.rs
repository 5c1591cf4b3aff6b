//! The suite `shop`: `examples/shop` writes orders into PostgreSQL, while a developer and an
//! operator work on the cluster.
//!
//! Each file in `steps` is a test that gets a new shop from [`run_step`], so each step can run
//! alone. After the step, the shop must still take orders, and the database must contain every
//! order that a customer saw confirmed. The database must also be closed to the laptop.
//!
//! - `machines`: three masters, three agents and a laptop
//! - `images`: the registry
//! - `fixture`: the apps, and the developer's commands
//! - `customers`: the load
//! - `readme`: the same shop on one machine

mod customers;
mod fixture;
mod images;
pub(crate) mod machines;
mod readme;
mod steps {
    mod apply;
    mod growth;
    mod power_loss;
    mod release;
    mod restarts;
    mod restore;
    mod retirement;
    mod rollback;
}

use anyhow::{Context, Result};

use self::fixture::Shop;

/// Opens a shop, runs `step` under load, and checks that no confirmed order is lost.
fn run_step(step: impl FnOnce(&mut Shop) -> Result<()>) -> Result<()> {
    let mut shop = Shop::open()?;
    let outcome = step(&mut shop).and_then(|()| shop.check_orders());
    let outcome = outcome.and_then(|()| shop.check_database_is_private());
    outcome.with_context(|| shop.machines.diagnosis())
}
