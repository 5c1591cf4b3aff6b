//! [`Service`]: a web server that a cluster manager runs.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, Wait};

use crate::page::get_page;

/// A port that is being set up can drop a packet, and TCP would repeat it only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Time in which a system cleans up after a stop, so that it does not slow the next system down.
const PAUSE: Duration = Duration::from_secs(2);

pub trait Service {
    /// Runs the command that asks for one instance, without waiting for that instance.
    fn scale_up(&self) -> Result<()>;

    /// Scales to 0, and waits until all instances have ended.
    fn scale_down(&self) -> Result<()>;

    /// Returns the machine, and the address at which the instance answers there.
    fn endpoint(&self) -> (&Machine, SocketAddr);
}

/// Returns the milliseconds from the start of the scaling command until the first answer.
pub fn first_answer_ms(service: &dyn Service) -> Result<f64> {
    let (machine, address) = service.endpoint();
    let host = machine.host();
    let request = || get_page(address, CONNECT_TIMEOUT);
    ensure!(host.run(request).is_err(), "{address} answers without an instance");

    let begin = Instant::now();
    let time = thread::scope(|scope| {
        let client = scope.spawn(|| {
            let wait = Wait { pause_max: POLL_INTERVAL, ..Wait::default() };
            host.run(|| wait.until("the first answer", request))?;
            anyhow::Ok(begin.elapsed())
        });
        service.scale_up()?;
        client.join().unwrap_or_else(|panic| resume_unwind(panic))
    })?;

    thread::sleep(PAUSE);
    service.scale_down()?;
    thread::sleep(PAUSE);
    Ok(time.as_secs_f64() * 1e3)
}
