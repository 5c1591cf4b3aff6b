//! [`Service`]: a web server that a cluster manager runs.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::panic::resume_unwind;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, Wait};

/// The host name in all requests.
pub const HOST: &str = "web.example.org";
/// A port that is being set up can drop a packet, and TCP would repeat it only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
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
    ensure!(host.run(|| get_page(address)).is_err(), "{address} answers without an instance");

    let begin = Instant::now();
    let time = thread::scope(|scope| {
        let client = scope.spawn(|| {
            let wait = Wait { pause_max: POLL_INTERVAL, ..Wait::default() };
            host.run(|| wait.until("the first answer", || get_page(address)))?;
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

fn get_page(address: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "the response is {response:?}");
    Ok(())
}
