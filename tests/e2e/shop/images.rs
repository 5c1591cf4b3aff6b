//! The registry with the images of the shop.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use anyhow::Result;
use mezzo_tests_harness::{Machine, Registry};

use crate::comparisons::engine::build_image;

pub(super) struct Images {
    /// The full name of PostgreSQL's image.
    pub(super) database: String,
    /// The full name of the web app's image.
    pub(super) web: String,
    registry: Registry,
}

impl Images {
    /// Builds the images unless they are cached, and pushes them to a new registry.
    pub(super) fn publish() -> Result<Self> {
        let registry = Registry::start()?;
        let database = registry.push_from(&build_image("postgres"), "postgres")?;
        let web = registry.push_from(&build_image("shop"), "shop")?;
        Ok(Self { database, web, registry })
    }

    /// Forwards the registry's port on the loopback interface of `agent`, until the test ends. With default settings,
    /// an agent uses plain HTTP only on loopback.
    pub(super) fn serve_to(&self, agent: &Machine) -> Result<()> {
        let address = self.registry.address().to_owned();
        let listener = agent.host().run(|| TcpListener::bind(&address))?;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The agent reports a failed connection as a failed pull.
                let _ = TcpStream::connect(&address).and_then(|server| forward(client, server));
            }
        });
        Ok(())
    }
}

fn forward(client: TcpStream, server: TcpStream) -> io::Result<()> {
    for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        thread::spawn(move || {
            // Either side may close its connection at any time.
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
    }
    Ok(())
}
