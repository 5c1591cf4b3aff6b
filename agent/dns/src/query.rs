//! Parses queries, and the cluster's names in them.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::{Header, HeaderCounts, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RecordType};
use hickory_proto::serialize::binary::BinDecodable;
use mezzo_types::{CLUSTER_DOMAIN, VIP_DOMAIN, cluster_name_zone, dns_label};

use crate::cache::Key;
use crate::stable_names::StableNames;
use crate::task_ranges::TaskRanges;
use crate::task_scope::{Meaning, TaskScope};

/// Maximum number of entries in a section of a query. Resolvers send one question and at most two
/// additional records.
const SECTION_ENTRIES_MAX: u16 = 16;

/// The top-level domain of mesos-dns.
const DOMAIN: &str = "mesos";

/// A parsed query.
#[derive(Debug)]
pub struct Query {
    pub(crate) message: Message,
    pub(crate) subject: Subject,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// A name outside the cluster's domains.
    Foreign,
    /// `ip-10-0-0-5.mesos`, the target of an SRV record, or a name of the asking task.
    Address(IpAddr),
    /// The addresses of all these names together.
    Instances(Vec<Key>, Selection),
    /// `5.0.192.10.in-addr.arpa`, the reverse name of an address on a built-in network.
    ReverseName,
    Error(ResponseCode),
}

/// The part of each instance for which a name stands.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// True below `slave.mesos`, where names stand for the agents of tasks.
    pub(crate) only_hosts: bool,
    /// `tcp` or `udp`, for the name of a service.
    pub(crate) protocol: Option<String>,
    pub(crate) port_name: Option<String>,
}

impl Query {
    /// Parses a packet. Returns `None` if it is malformed or a response; answering those could
    /// start a loop.
    pub fn parse(packet: &[u8]) -> Option<Self> {
        // The parser allocates memory for as many entries as the header announces, however short
        // the packet is.
        let HeaderCounts { queries, answers, authorities, additionals } =
            Header::from_bytes(packet).ok()?.counts;
        if queries.max(answers).max(authorities).max(additionals) > SECTION_ENTRIES_MAX {
            return None;
        }

        let message = Message::from_vec(packet).ok()?;
        let subject = match &message.queries[..] {
            _ if message.metadata.message_type != MessageType::Query => return None,
            // The host's resolver may trust local clients with updates and zone transfers, so never
            // forward those.
            _ if message.metadata.op_code != OpCode::Query => Subject::Error(ResponseCode::NotImp),
            [question] => match (question.query_class, question.query_type) {
                (_, RecordType::AXFR | RecordType::IXFR) => Subject::Error(ResponseCode::Refused),
                (DNSClass::IN, _) => subject_of(&question.name),
                _ => Subject::Error(ResponseCode::Refused),
            },
            _ => Subject::Error(ResponseCode::FormErr),
        };
        Some(Self { message, subject })
    }

    /// Keeps the reverse names of the addresses in `ranges` from the host's resolvers. PyTorch and
    /// many servers look up each peer, and would stall while those resolvers are silent.
    pub(crate) fn apply_ranges(&mut self, ranges: &TaskRanges) {
        if self.subject == Subject::Foreign
            && let Some(question) = self.message.queries.first()
            && parse_reverse_name(&question.name).is_some_and(|address| ranges.contains(address))
        {
            self.subject = Subject::ReverseName;
        }
    }

    /// Gives the name the meaning that it has for the task at `address`.
    pub(crate) fn apply_scope(&mut self, address: IpAddr, scope: &TaskScope, table: &StableNames) {
        let Some(question) = self.message.queries.first() else { return };
        let may_be_scoped = match &self.subject {
            // As in Docker, an alias hides neither the TXT nor the SRV records of an outside name.
            Subject::Foreign => {
                let hidden = [RecordType::A, RecordType::AAAA, RecordType::MX, RecordType::ANY];
                scope.is_internal || hidden.contains(&question.query_type)
            }
            Subject::Instances(keys, _) => matches!(keys[..], [Key::Cluster(_)]),
            Subject::Address(_) | Subject::ReverseName | Subject::Error(_) => false,
        };
        if !may_be_scoped {
            return;
        }

        match scope.meaning_of(&labels_of(&question.name).join("."), table) {
            Some(Meaning::Task) => self.subject = Subject::Address(address),
            Some(Meaning::ClusterNames(names)) => {
                let keys = names.into_iter().map(Key::Cluster).collect();
                self.subject = Subject::Instances(keys, Selection::default());
            }
            // After any other error, the resolver would wait for the host's servers.
            None if scope.is_internal && self.subject == Subject::Foreign => {
                self.subject = Subject::Error(ResponseCode::NXDomain);
            }
            None => {}
        }
    }
}

fn labels_of(name: &Name) -> Vec<String> {
    name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect()
}

fn subject_of(name: &Name) -> Subject {
    let labels = labels_of(name);
    if zone_of(name).is_some_and(|zone| zone != DOMAIN) {
        let name = labels.join(".");
        return match cluster_name_zone(&name) {
            Some(_) => Subject::Instances(vec![Key::Cluster(name)], Selection::default()),
            None => Subject::Error(ResponseCode::NXDomain),
        };
    }

    let labels = Vec::from_iter(labels.iter().map(String::as_str));
    let (name, framework, only_hosts) = match &labels[..] {
        // `_leader._tcp.mesos`
        [framework, "_tcp" | "_udp", DOMAIN] => (&labels[1..2], framework, false),
        [name @ .., framework, "slave", DOMAIN] => (name, framework, true),
        [name @ .., framework, DOMAIN] => (name, framework, false),
        _ => return Subject::Foreign,
    };
    if let ([], Some(address)) = (name, parse_address(framework)) {
        return Subject::Address(address);
    }

    let (name, protocol) = match name {
        [name @ .., protocol @ ("_tcp" | "_udp")] => (name, Some(dns_label(protocol))),
        _ => (name, None),
    };
    let (name, port_name) = match name {
        [port, task, ..] if protocol.is_some() && task.starts_with('_') => {
            (&name[1..], Some(dns_label(port)))
        }
        _ => (name, None),
    };

    let name = dns_label(&name.join("."));
    let framework = match *framework {
        // Each `mezzo run` is a framework with its own zone, so that different principals can own
        // different names.
        "run" => dns_label(&format!("mezzo run {name}")),
        framework => dns_label(framework),
    };
    Subject::Instances(
        vec![Key::Mesos { framework, name }],
        Selection { only_hosts, protocol, port_name },
    )
}

/// Returns the domain of the cluster that contains `name`.
pub(crate) fn zone_of(name: &Name) -> Option<&'static str> {
    [DOMAIN, CLUSTER_DOMAIN, VIP_DOMAIN].into_iter().find(|zone| {
        let mut labels = name.iter().rev();
        zone.rsplit('.').all(|expected| {
            labels.next().is_some_and(|label| label.eq_ignore_ascii_case(expected.as_bytes()))
        })
    })
}

/// Returns a name that contains its own address, so that any agent resolves it without a lookup.
pub(crate) fn name_of(address: IpAddr) -> Option<Name> {
    let label = match address {
        IpAddr::V4(address) => address.to_string().replace('.', "-"),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join("-"),
    };
    Name::from_ascii(format!("ip-{label}.{DOMAIN}.")).ok()
}

fn parse_address(label: &str) -> Option<IpAddr> {
    let address = label.strip_prefix("ip-")?;
    [".", ":"].into_iter().find_map(|separator| address.replace('-', separator).parse().ok())
}

fn parse_reverse_name(name: &Name) -> Option<Ipv4Addr> {
    let labels = labels_of(name);
    match &Vec::from_iter(labels.iter().map(String::as_str))[..] {
        [fourth, third, second, first, "in-addr", "arpa"] => {
            format!("{first}.{second}.{third}.{fourth}").parse().ok()
        }
        _ => None,
    }
}
