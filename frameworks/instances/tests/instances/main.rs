//! Tests the engine through its public API.

mod tasks;
mod volumes;

use std::time::Duration;

use mezzo_types::Now;

type Engine = mezzo_instances::Engine<&'static str, String>;

/// The owner in all tests.
const DB: &str = "db";

fn at(seconds: u64) -> Now {
    Now::default().advanced(Duration::from_secs(seconds))
}

fn engine() -> Engine {
    let mut engine = Engine::new(None, Some("p".to_owned()));
    engine.subscribe(at(0), "f".into()).unwrap();
    engine
}
