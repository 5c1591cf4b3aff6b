//! Connections that make the requests of open tabs, and discard the replies.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::thread::JoinHandle;

use anyhow::{Result, anyhow, ensure};
use mezzo_tests_harness::Tab;
use serde_json::{Value, json};

pub struct Tabs(Vec<(TcpStream, JoinHandle<io::Result<u64>>)>);

impl Tabs {
    /// Opens the connections, and waits for their first replies.
    pub fn open(address: &str, count: usize) -> Result<Self> {
        let open = |number| {
            let mut tab = Tab::open(address, "", &[])?;
            for (method, params) in requests(number) {
                tab.call(method, params)?;
            }

            let mut stream = tab.into_stream();
            Ok((
                stream.try_clone()?,
                std::thread::spawn(move || io::copy(&mut stream, &mut io::sink())),
            ))
        };
        (0..count).map(open).collect::<Result<_>>().map(Self)
    }

    /// Closes the connections, and returns the bytes of the updates that they received.
    pub fn close(self) -> Result<u64> {
        let mut bytes = 0;
        for (stream, reader) in self.0 {
            ensure!(!reader.is_finished(), "the master closed the connection of a tab");
            stream.shutdown(Shutdown::Read)?;
            bytes += reader.join().map_err(|_| anyhow!("a tab panicked"))??;
        }
        Ok(bytes)
    }
}

/// A quarter of the tabs shows the overview, a quarter the agents, and half the tasks. Lists have
/// five positions.
fn requests(number: usize) -> Vec<(&'static str, Value)> {
    let window =
        |table| vec![("window", json!({"table": table, "first": number % 5 * 100, "count": 100}))];
    match number % 4 {
        0 => ["overview", "history", "map"].map(|method| (method, json!({}))).into(),
        1 => window("agents"),
        _ => window("tasks"),
    }
}
