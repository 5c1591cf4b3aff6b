mod properties;

use std::time::SystemTime;

use mezzo_proto::internal::v1::{Backend, Membership, Peer, PortBackends};
use mezzo_proto::v1::master::NetworkSettings;

use super::*;

/// The first addresses of two machines' subnets: 10.0.0.0 and 10.0.4.0.
const A: u32 = 0x0a00_0000;
const B: u32 = 0x0a00_0400;
/// Two stable addresses.
const DB: u32 = 1;
const WEB: u32 = 2;

/// An agent's tables, with a filter that admits the role `shop`.
struct Agent {
    recovery: Recovery,
    record: Restore,
    filter_roles: BTreeSet<String>,
    is_overdue: bool,
    addresses: BTreeMap<u32, StableAddress>,
    admitted: RoleSets,
}

impl Agent {
    /// Returns an agent that has `known` addresses and clients, and gets the backup's `snapshot`.
    fn restored(known: &[StableAddress], clients: &[u32], snapshot: WatchResponse) -> Self {
        let earlier = Restore { revision: Some(0), ..Restore::default() };
        Self::resumed(earlier.next(7, SystemTime::now(), known.iter()), clients, snapshot)
    }

    fn resumed(record: Restore, clients: &[u32], snapshot: WatchResponse) -> Self {
        let added = clients.iter().map(|address| (*address).into()).collect();
        let own = RoleUpdate { role: "shop".to_owned(), added, ..RoleUpdate::default() };
        let mut agent = Self {
            recovery: Recovery::new(record.clone(), vec![own]),
            record,
            filter_roles: BTreeSet::from(["shop".to_owned()]),
            is_overdue: false,
            addresses: BTreeMap::new(),
            admitted: RoleSets::new(),
        };

        let range = "10.0.0.0/20".to_owned();
        let settings = Some(NetworkSettings { range, ..NetworkSettings::default() });
        let peer = |subnet: &str| Peer { subnet: subnet.to_owned(), ..Peer::default() };
        agent.receive(WatchResponse {
            membership: Some(Membership { settings, ..Membership::default() }),
            peers: vec![peer("10.0.0.0/22"), peer("10.0.4.0/22")],
            synced: true,
            ..snapshot
        });
        agent
    }

    fn receive(&mut self, mut response: WatchResponse) {
        self.recovery.correct(&mut response, &self.filter_roles, self.is_overdue);
        if let Some(record) = self.recovery.take_record() {
            self.record = serde_json::from_value(serde_json::json!(record)).unwrap();
        }

        self.addresses.retain(|address, _| !response.removed_addresses.contains(address));
        self.addresses.extend(response.addresses.into_iter().map(|entry| (entry.address, entry)));
        for update in response.roles {
            let admitted = self.admitted.entry(update.role).or_default();
            admitted.retain(|address| !update.replace && !update.removed.contains(address));
            admitted.extend(update.added);
        }
    }

    fn backends(&self, address: u32) -> Vec<u32> {
        let lists = self.addresses.get(&address).into_iter().flat_map(|entry| &entry.ports);
        let all = lists.flat_map(|list| list.backends.iter().chain(&list.unconfirmed));
        BTreeSet::from_iter(all.map(|backend| backend.address)).into_iter().collect()
    }

    fn clients(&self, role: &str) -> Vec<u32> {
        self.admitted[role].iter().copied().collect()
    }
}

fn entry(address: u32, names: &[&str], backends: &[u32]) -> StableAddress {
    let backends = backends.iter().map(|&address| Backend { address, port: 0 }).collect();
    StableAddress {
        address,
        names: names.iter().map(ToString::to_string).collect(),
        ports: vec![PortBackends { backends, ..PortBackends::default() }],
        roles: vec!["shop".to_owned()],
        ..StableAddress::default()
    }
}

fn role(role: &str, addresses: &[u32]) -> RoleAddresses {
    let added = addresses.to_vec();
    RoleAddresses { role: role.to_owned(), replace: true, added, removed: Vec::new() }
}

/// Returns the masters' word on the `reported` machines, the tasks of `shop`, and some addresses.
fn news(reported: &[u32], tasks: &[u32], addresses: &[StableAddress]) -> WatchResponse {
    let roles = vec![role(REPORTED_SUBNETS, reported), role("shop", tasks)];
    WatchResponse { roles, addresses: addresses.to_vec(), ..WatchResponse::default() }
}

#[test]
fn keeps_backends_until_the_masters_list_them() {
    let tasks = [A + 5, B + 5];
    let backup = news(&[], &[B + 2], &[entry(DB, &["db"], &[B + 2])]);
    let mut agent = Agent::restored(&[entry(DB, &["db"], &tasks)], &[], backup);
    assert_eq!(agent.backends(DB), tasks);
    agent.receive(news(&[A, B], &tasks, &[entry(DB, &["db"], &[])]));
    assert_eq!(agent.backends(DB), tasks);

    agent.receive(news(&[], &tasks, &[entry(DB, &["db"], &[A + 5])]));
    agent.receive(news(&[], &tasks, &[entry(DB, &["db"], &[])]));
    assert_eq!(agent.backends(DB), [B + 5]);
}

#[test]
fn drops_backend_whose_address_has_left_its_role() {
    let known = [entry(DB, &["db", "my_db"], &[A + 5, B + 5])];
    let mut agent = Agent::restored(&known, &[], news(&[A], &[], &[]));
    assert_eq!(agent.backends(DB), [B + 5]);

    agent.receive(news(&[B], &[B + 5], &[]));
    assert_eq!(agent.addresses[&DB].names, ["db", "my_db"]);
    let end = RoleAddresses { role: "shop".to_owned(), removed: vec![B + 5], ..Default::default() };
    agent.receive(WatchResponse { roles: vec![end], ..WatchResponse::default() });
    agent.receive(news(&[], &[B + 5], &[]));
    assert!(agent.addresses.is_empty());
}

#[test]
fn keeps_a_host_port_until_its_task_ends_or_its_machine_is_lost() {
    const KEY: &str = "shop 192.0.2.1";
    const HOST: u32 = 0xc000_0201;
    let mut known = StableAddress { roles: vec![KEY.to_owned()], ..entry(WEB, &["vip"], &[HOST]) };
    known.ports[0].backends[0].port = 31_000;
    let ports = |reported: &[u32], ports: &[u32]| {
        let mut response = news(reported, &[], &[]);
        response.roles.push(role(KEY, ports));
        response
    };

    let mut agent = Agent::restored(&[known], &[], ports(&[], &[]));
    agent.receive(ports(&[HOST], &[31_000]));
    let mut after_failover = Agent::resumed(agent.record.clone(), &[], ports(&[], &[]));
    assert_eq!((agent.backends(WEB), after_failover.backends(WEB)), (vec![HOST], vec![HOST]));

    agent.receive(ports(&[HOST], &[]));
    after_failover.is_overdue = true;
    after_failover.receive(WatchResponse::default());
    assert!(agent.addresses.is_empty() && after_failover.addresses.is_empty());
}

#[test]
fn filters_ignore_the_backup_until_a_machine_reports() {
    let backup = news(&[], &[A + 2, B + 2], &[]);
    let mut agent = Agent::restored(&[], &[A + 5, B + 5], backup);
    assert_eq!(agent.clients("shop"), [A + 5, B + 5]);
    agent.receive(news(&[A], &[A + 6, B + 2], &[]));
    assert_eq!(agent.clients("shop"), [A + 6, B + 5]);

    let removed_peers = vec!["10.0.4.0/22".to_owned()];
    agent.receive(WatchResponse { removed_peers, ..news(&[], &[A + 6], &[]) });
    assert_eq!(agent.clients("shop"), [A + 6]);
}

#[test]
fn new_filter_gets_a_role_that_the_stream_follows_already() {
    let known = StableAddress { roles: vec!["bank".to_owned()], ..entry(DB, &["db"], &[A + 5]) };
    let mut snapshot = news(&[A], &[], &[]);
    snapshot.roles.push(role("bank", &[A + 5]));
    let mut agent = Agent::restored(&[known], &[], snapshot);

    agent.filter_roles.insert("bank".to_owned());
    agent.receive(WatchResponse::default());
    assert_eq!(agent.clients("bank"), [A + 5]);
}

#[test]
fn keeps_names_through_a_restart_until_the_masters_list_them() {
    let all = ["db", "my_db", "sql", "db@back@shop"];
    let listing = |names| news(&[A, B], &[A + 5], &[entry(DB, names, &[A + 5])]);
    let first = Agent::restored(&[entry(DB, &all, &[A + 5])], &[], listing(&all[..1]));
    let mut agent = Agent::resumed(first.record, &[], listing(&all[..1]));
    agent.is_overdue = true;
    agent.receive(WatchResponse::default());
    assert_eq!(agent.addresses[&DB].names, all);

    agent.receive(news(&[], &[A + 5], &[entry(WEB, &["web", "sql", "db@back@shop"], &[])]));
    assert_eq!(agent.addresses[&DB].names, ["db", "my_db", "db@back@shop"]);
    assert!(agent.record.is_recovering);

    agent.receive(listing(&all));
    agent.receive(listing(&all[..1]));
    assert_eq!(agent.addresses[&DB].names, ["db"]);
    assert!(!agent.record.is_recovering);
}

#[test]
fn drops_unlisted_backends_of_a_served_port_after_the_return_time() {
    let tasks = [A + 5, A + 6];
    let known = [entry(DB, &["db"], &tasks), entry(WEB, &["vip"], &tasks)];
    let mut agent =
        Agent::restored(&known, &[], news(&[A], &tasks, &[entry(DB, &["db"], &[A + 5])]));
    assert_eq!(agent.backends(DB), tasks);

    agent.is_overdue = true;
    agent.receive(WatchResponse::default());
    assert_eq!((agent.backends(DB), agent.backends(WEB)), (vec![A + 5], tasks.to_vec()));
}

#[test]
fn never_mixes_the_backends_of_two_owners() {
    let known = [entry(DB, &["db"], &[A + 5]), entry(WEB, &["vip"], &[A + 5])];
    let foreign = [(DB, "other"), (WEB, "vip")].map(|(address, name)| StableAddress {
        roles: vec!["bank".to_owned()],
        ..entry(address, &[name], &[A + 9])
    });
    let agent = Agent::restored(&known, &[], news(&[A], &[A + 5], &foreign));
    assert_eq!((agent.backends(DB), agent.backends(WEB)), (vec![A + 5], vec![A + 9]));
}

#[test]
fn agent_without_a_record_heeds_only_a_recent_restore() {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10_000);
    let recovers = |unix_s: u64| {
        Restore::default().next(unix_s * 1_000_000, now, std::iter::empty()).is_recovering
    };
    assert_eq!([0, 1000, 9000].map(recovers), [false, false, true]);
}
