//! Retries of steps that remove or recover state in the kernel.

use std::error::Error;
use std::time::Duration;

use mezzo_telemetry::chain;

/// Maximum number of attempts. The pause between attempts doubles each time, and all pauses add up
/// to 2.5 s.
const ATTEMPTS: u32 = 8;
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// Runs `step` until it succeeds, at most [`ATTEMPTS`] times. Returns the last error.
pub(crate) async fn retry<E: Error, F: Future<Output = Result<(), E>>>(
    step: impl Fn() -> F,
) -> Result<(), E> {
    let mut pause = FIRST_PAUSE;
    for attempt in 1..ATTEMPTS {
        match step().await {
            Ok(()) => return Ok(()),
            Err(error) => tracing::debug!(attempt, error = chain(&error).to_string(), "retrying"),
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    step().await
}
