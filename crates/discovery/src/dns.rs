//! Resolves DNS SRV records.

use std::net::SocketAddr;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use tokio::sync::OnceCell;

use crate::address::Address;
use crate::error::DetectError;

/// Maximum number of SRV records that are used; further records are ignored. Each record names one
/// master, and no cluster has this many masters.
const MAX_TARGETS: usize = 64;

/// Queries the system's name servers or the configured ones. Results are cached for their TTL.
#[derive(Debug)]
pub(crate) struct Resolver {
    /// The name servers to query. If empty, `/etc/resolv.conf` is used.
    name_servers: Vec<SocketAddr>,
    resolver: OnceCell<TokioResolver>,
}

impl Resolver {
    pub fn new(name_servers: Vec<SocketAddr>) -> Self {
        Resolver { name_servers, resolver: OnceCell::new() }
    }

    /// Returns the SRV targets of `name`, sorted by ascending priority, then by descending weight.
    pub async fn targets(&self, name: &str) -> Result<Vec<Address>, DetectError> {
        let srv_error =
            |source: NetError| DetectError::Srv { name: name.to_owned(), source: Box::new(source) };
        let resolver =
            self.resolver.get_or_try_init(|| async { self.build() }).await.map_err(srv_error)?;
        let found = match resolver.srv_lookup(absolute(name)).await {
            Ok(found) => found,
            Err(error) if error.is_no_records_found() || error.is_nx_domain() => {
                return Err(DetectError::NoSrv { name: name.to_owned() });
            }
            Err(error) => return Err(srv_error(error)),
        };

        let mut records =
            Vec::from_iter(found.answers().iter().filter_map(|record| match &record.data {
                RData::SRV(srv) => Some(srv),
                _ => None,
            }));
        records.sort_by_key(|srv| (srv.priority, std::cmp::Reverse(srv.weight)));
        let targets = Vec::from_iter(records.into_iter().take(MAX_TARGETS).filter_map(|srv| {
            let host = srv.target.to_utf8();
            // Remove the trailing dot. The target "." means "no such service" (RFC 2782): it
            // becomes an empty host name, which fails to parse and is skipped.
            let host = host.strip_suffix('.').unwrap_or(&host);
            Address::parse(&format!("{host}:{}", srv.port), srv.port).ok()
        }));

        if targets.is_empty() {
            return Err(DetectError::NoSrv { name: name.to_owned() });
        }
        Ok(targets)
    }

    fn build(&self) -> Result<TokioResolver, NetError> {
        if self.name_servers.is_empty() {
            return TokioResolver::builder_tokio()?.build();
        }

        let to_config = |address: &SocketAddr| {
            let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()];
            let connections = connections.map(|mut connection| {
                connection.port = address.port();
                connection
            });
            NameServerConfig::new(address.ip(), true, connections.into())
        };
        let servers = self.name_servers.iter().map(to_config).collect();
        let config = ResolverConfig::from_name_servers(servers);
        TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).build()
    }
}

/// Appends a dot, so that the system's search domains do not apply.
fn absolute(name: &str) -> String {
    format!("{}.", name.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::rdata::SRV;
    use hickory_resolver::proto::rr::{Name, Record};

    use super::*;
    use crate::detector::{Detector, DetectorSettings};

    fn name(text: &str) -> Name {
        Name::from_ascii(text).expect("a name")
    }

    /// Starts a name server on loopback that answers every query with `records`, or with NXDOMAIN
    /// if that is empty.
    async fn name_server(records: Vec<(u16, u16, u16, &'static str)>) -> SocketAddr {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("an address");

        tokio::spawn(async move {
            let mut buffer = [0; 4096];
            while let Ok((count, client)) = socket.recv_from(&mut buffer).await {
                let query = Message::from_vec(&buffer[..count]).expect("a question");
                let queried_name = query.queries[0].name().clone();
                let mut response = query.into_response();
                for (priority, weight, port, target) in &records {
                    let srv = SRV::new(*priority, *weight, *port, name(target));
                    response.add_answer(Record::from_rdata(
                        queried_name.clone(),
                        1,
                        RData::SRV(srv),
                    ));
                }
                if records.is_empty() {
                    response.metadata.response_code = ResponseCode::NXDomain;
                }

                let bytes = response.to_vec().expect("an answer");
                socket.send_to(&bytes, client).await.expect("sent");
            }
        });
        address
    }

    fn detector(server: SocketAddr) -> Detector {
        let settings =
            DetectorSettings { name_servers: vec![server], ..DetectorSettings::default() };
        Detector::with_settings("srv://_mezzo._tcp.example.org", settings).expect("a name")
    }

    #[tokio::test]
    async fn sorts_targets_by_priority_and_weight() {
        let server = name_server(vec![
            (20, 0, 5050, "c.example.org."),
            (10, 1, 5051, "b.example.org."),
            (10, 9, 5052, "a.example.org."),
            (0, 0, 0, "."),
        ]);
        let found = detector(server.await).candidates().await.expect("an answer");
        let found = Vec::from_iter(found.iter().map(Address::as_str));
        assert_eq!(found, ["a.example.org:5052", "b.example.org:5051", "c.example.org:5050"]);
    }

    #[tokio::test]
    async fn unknown_name_is_permanent_error() {
        let error = detector(name_server(Vec::new()).await).candidates().await.expect_err("none");
        assert!(matches!(error, DetectError::NoSrv { .. }) && !error.is_temporary(), "{error:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_name_server_is_temporary_error() {
        // The socket is never read, so all queries time out.
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let error = detector(silent.local_addr().expect("an address")).candidates().await;
        let error = error.expect_err("the DNS server should not answer");
        assert!(matches!(error, DetectError::Srv { .. }) && error.is_temporary(), "{error:?}");
    }
}
