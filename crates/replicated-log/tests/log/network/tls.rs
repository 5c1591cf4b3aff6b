//! Mutual TLS between nodes, including a node with a certificate from another CA.

use std::collections::BTreeMap;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig};

use super::node::{Addresses, Node, Wiring, leader_of, listeners, payload, wait_until};

/// A CA that issues node certificates.
struct Authority {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params =
            CertificateParams::new(Vec::new()).expect("the TLS settings should be valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("signs");
        let certificate = Certificate::from_pem(certificate.pem());
        Self { certificate, issuer: Issuer::new(params, key) }
    }

    fn identity(&self, id: u64) -> Identity {
        let key = KeyPair::generate().expect("a key");
        let params =
            CertificateParams::new(vec![dns_name(id)]).expect("the TLS settings should be valid");
        let certificate = params.signed_by(&key, &self.issuer).expect("signs");
        Identity::from_pem(certificate.pem(), key.serialize_pem())
    }

    /// Configures node `id` to trust this CA and to use a certificate issued by `signer`.
    #[expect(clippy::disallowed_methods, reason = "the test creates every certificate chain")]
    fn wiring(&self, id: u64, addresses: &Addresses, signer: &Authority) -> Wiring {
        let identity = signer.identity(id);
        let server_tls = ServerTlsConfig::new()
            .identity(identity.clone())
            .client_ca_root(self.certificate.clone());
        let endpoint = |(other, address): (&u64, &std::net::SocketAddr)| {
            let client_tls = ClientTlsConfig::new()
                .ca_certificate(self.certificate.clone())
                .identity(identity.clone())
                .domain_name(dns_name(*other));
            let endpoint = Endpoint::from_shared(format!("https://{address}")).expect("an address");
            (*other, endpoint.tls_config(client_tls).expect("the TLS settings should be valid"))
        };

        Wiring {
            endpoints: addresses.iter().map(endpoint).collect(),
            server: Server::builder()
                .tls_config(server_tls)
                .expect("the TLS settings should be valid"),
            bootstrap_data: Vec::new(),
        }
    }
}

fn dns_name(id: u64) -> String {
    format!("node-{id}.test")
}

#[test]
fn replicates_over_tls_and_rejects_untrusted_node() {
    let trusted_ca = Authority::new();
    let untrusted_ca = Authority::new();
    let founders = [1, 2, 3];
    let (mut listeners, addresses) = listeners(&founders);
    let dirs = BTreeMap::from(founders.map(|id| (id, TempDir::new().expect("a directory"))));
    let mut nodes = BTreeMap::new();
    for id in founders {
        let signer = if id == 3 { &untrusted_ca } else { &trusted_ca };
        let wiring = trusted_ca.wiring(id, &addresses, signer);
        let listener = listeners.remove(&id).expect("bound");
        nodes.insert(id, Node::start(id, &founders, dirs[&id].path(), wiring, listener));
    }

    let leader = leader_of(&nodes);
    assert_ne!(leader, 3, "the untrusted node cannot lead");
    for token in 1..10 {
        nodes[&leader].commit(token);
    }
    wait_until("the last entry", || [1, 2].iter().all(|id| nodes[id].has(&payload(9))));
    // Node 3's certificate is rejected both as a client and as a server.
    assert_eq!(nodes[&3].status().last_index, 1, "the untrusted node should receive no entries");

    // With a trusted certificate, node 3 catches up over TLS.
    nodes.remove(&3).expect("runs").kill();
    let listener = super::node::listen(&addresses[&3].to_string());
    let wiring = trusted_ca.wiring(3, &addresses, &trusted_ca);
    nodes.insert(3, Node::start(3, &founders, dirs[&3].path(), wiring, listener));
    wait_until("everything", || (1..10).all(|token| nodes[&3].has(&payload(token))));

    for (_, node) in nodes {
        node.kill();
    }
}
