//! Subcommands that run in tasks, because only a task's `connect` translates a stable address.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::result::median;

pub const SERVER: &str = "connect-server";
pub const CLIENT: &str = "connect-client";

const PORT: u16 = 9000;
/// Number of connections to each address in a round. All rounds together need fewer ports than the
/// client has.
const CONNECTIONS: usize = 200;

/// Accepts connections, and closes them at once.
pub fn serve() -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    loop {
        listener.accept()?;
    }
}

/// Connects to the stable address of `name` and to `address` in turn. Prints both medians in
/// microseconds, as JSON.
pub fn compare(name: &str, address: &str) -> Result<()> {
    let stable = (name, PORT).to_socket_addrs()?.next().context("the name has no address")?;
    let direct = SocketAddr::new(address.parse()?, PORT);
    ensure!(stable != direct, "{name} resolves to its instance instead of a stable address");
    let mut stable_times = Vec::new();
    let mut direct_times = Vec::new();
    for _ in 0..CONNECTIONS {
        stable_times.push(connect_us(stable)?);
        direct_times.push(connect_us(direct)?);
    }
    println!("[{}, {}]", median(&stable_times), median(&direct_times));
    Ok(())
}

fn connect_us(address: SocketAddr) -> Result<f64> {
    let begin = Instant::now();
    let mut stream =
        TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
    let time = begin.elapsed();
    // Wait for the server, so that its work does not fall into the next measurement.
    stream.read_to_end(&mut Vec::new())?;
    Ok(time.as_secs_f64() * 1e6)
}
