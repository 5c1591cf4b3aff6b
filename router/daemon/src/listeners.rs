//! The public ports: those for HTTP and HTTPS, and one port for each TCP route.
//!
//! If another program has the port of a TCP route, the router tries again each second, and so takes
//! the port when that program restarts. To give the port back, remove the route.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::take;
use std::net::{IpAddr, SocketAddr, TcpListener};

use mezzo_router::{Listening, Protocol, Router};
use mezzo_router_protocol::{RouteKey, RouteProblem};

use crate::Sockets;

pub(crate) struct Listeners {
    router: Router,
    ip: IpAddr,
    /// `None` during the drain, when the sockets belong to the next process.
    sockets: Option<Sockets>,
    /// The HTTP and HTTPS sockets, until the router has routes.
    waiting: Vec<(TcpListener, Protocol)>,
    web: Vec<Listening>,
    tcp: BTreeMap<u16, io::Result<Listening>>,
}

impl Listeners {
    pub(crate) fn new(
        router: Router,
        ip: IpAddr,
        waiting: Vec<(TcpListener, Protocol)>,
        sockets: Sockets,
    ) -> Self {
        Self { router, ip, sockets: Some(sockets), waiting, web: Vec::new(), tcp: BTreeMap::new() }
    }

    /// Starts to accept connections for HTTP and HTTPS.
    pub(crate) fn accept(&mut self) -> io::Result<()> {
        for (socket, protocol) in take(&mut self.waiting) {
            self.web.push(self.router.serve(socket, protocol)?);
        }
        Ok(())
    }

    pub(crate) fn is_accepting(&self) -> bool {
        !self.web.is_empty()
    }

    /// Listens on exactly these ports for TCP routes. Tries a port again that could not be bound
    /// before.
    pub(crate) fn set_tcp_ports(&mut self, ports: &BTreeSet<u16>) {
        let Some(sockets) = &mut self.sockets else { return };
        for (port, outcome) in self.tcp.extract_if(.., |port, _| !ports.contains(port)) {
            // A port that could not be bound may be the router's own port for HTTP.
            if outcome.is_ok() {
                sockets.release(SocketAddr::new(self.ip, port));
            }
        }

        for &port in ports {
            let earlier = self.tcp.get(&port);
            if earlier.is_some_and(Result::is_ok) {
                continue;
            }

            let socket = sockets.listen(SocketAddr::new(self.ip, port));
            let outcome =
                socket.and_then(|socket| self.router.serve(socket, Protocol::Tcp { port }));
            if let (None, Err(error)) = (earlier, &outcome) {
                tracing::warn!(port, %error, "could not listen for a TCP route; retrying");
            }
            self.tcp.insert(port, outcome);
        }
    }

    /// Closes the sockets of the previous process that no route uses.
    pub(crate) fn close_unused(&mut self) {
        if let Some(sockets) = &mut self.sockets {
            sockets.retain_inherited(|_| false);
        }
    }

    /// Opens no more ports, and returns the open ports. The service manager keeps its sockets.
    pub(crate) fn stop(&mut self) -> Vec<Listening> {
        self.sockets = None;
        self.waiting.clear();
        take(&mut self.web).into_iter().chain(take(&mut self.tcp).into_values().flatten()).collect()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = RouteProblem> {
        self.tcp.iter().filter_map(|(&port, outcome)| {
            let error = outcome.as_ref().err()?;
            let message =
                format!("could not listen on port {port}: {error}; free it, or use another port");
            Some(RouteProblem { route: Some(RouteKey::Tcp { port }), message })
        })
    }
}

#[cfg(test)]
mod tests {
    use mezzo_router::Config;
    use mezzo_telemetry::ServiceManager;

    use super::*;

    fn listeners(inherited: Vec<TcpListener>) -> Listeners {
        let router = Router::start(Config::default()).unwrap();
        let sockets = Sockets::new(inherited, ServiceManager::default());
        Listeners::new(router, [127, 0, 0, 1].into(), Vec::new(), sockets)
    }

    fn socket() -> (TcpListener, BTreeSet<u16>) {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        (socket, [port].into())
    }

    #[test]
    fn reports_port_in_use_until_it_is_free() {
        let (other_program, ports) = socket();
        let mut listeners = listeners(Vec::new());
        listeners.set_tcp_ports(&ports);
        assert_eq!(listeners.problems().count(), 1);
        drop(other_program);
        listeners.set_tcp_ports(&ports);
        assert_eq!(listeners.problems().count(), 0);
    }

    #[test]
    fn keeps_inherited_socket_for_route_that_the_stored_file_lacks() {
        let (stored, ports) = socket();
        let mut listeners = listeners(vec![stored.try_clone().unwrap()]);
        listeners.set_tcp_ports(&BTreeSet::new());
        listeners.set_tcp_ports(&ports);
        assert_eq!(listeners.stop().len(), 1);
    }

    #[test]
    fn draining_router_leaves_new_ports_to_its_successor() {
        let mut listeners = listeners(Vec::new());
        listeners.stop();
        listeners.set_tcp_ports(&socket().1);
        assert!(listeners.tcp.is_empty());
    }
}
