//! Tests of the names of the cluster network.

use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use hickory_proto::rr::RecordType::{A, AAAA, TXT};

use super::{FakeMaster, Link, Server, query};
use crate::cache::{Cache, Key};
use crate::cluster_names::resolve;
use crate::query::{Query, Subject};
use crate::{AddressNames, Dns, StableNames, TaskScope};

const DB: &str = "db.shop.mezzo.internal";
const VIP: &str = "shopdb.marathon.l4lb.thisdcos.directory";

fn announce(table: &StableNames, is_translated: bool) {
    let names = vec![DB.to_owned(), VIP.to_owned()];
    table.insert(Ipv4Addr::new(10, 207, 0, 1), AddressNames { names, is_translated });
}

#[tokio::test]
async fn answers_known_names_and_denies_unrelated_names_whatever_the_master_does() {
    let master = Arc::new(FakeMaster::default());
    let mut cached = Vec::new();
    for link in [Link::Working, Link::Silent, Link::Closed] {
        master.link.send_replace(link);
        let dns = Dns::new(master.clone(), Vec::new());
        for name in cached {
            dns.import_name(name);
        }
        announce(dns.stable_names(), true);
        let server = Server::serve(dns.clone()).await;

        for (name, kind, code, expected) in [
            ("DB.shop.Mezzo.internal", A, NoError, "10.207.0.1"),
            (VIP, A, NoError, "10.207.0.1"),
            (DB, AAAA, NoError, ""),
            ("db-0.db.shop.mezzo.internal", A, NoError, "10.0.0.1"),
            ("db-udp.shop.mezzo.internal", A, NoError, "10.0.0.1"),
            ("example.org.shop.mezzo.internal", A, NXDomain, ""),
            ("mezzo.internal", A, NXDomain, ""),
        ] {
            let response = server.ask(&query(name, kind)).await;
            let answers = String::from_iter(response.answers.iter().map(|it| it.data.to_string()));
            let actual = (response.metadata.response_code, &*answers);
            assert_eq!(actual, (code, expected), "{name} {link:?}");
        }

        cached = dns.export_cache().collect();
    }
}

#[tokio::test]
async fn without_master_only_name_of_instance_waits() {
    let master = Arc::new(FakeMaster::default());
    master.link.send_replace(Link::Closed);
    let table = StableNames::default();
    let cache = Cache::new(master);
    announce(&table, true);
    let at_once = |name| resolve(name, &table, &cache, || true).now_or_never();
    assert_eq!(at_once("example.org.shop.mezzo.internal"), Some(Some(Arc::default())));
    assert_eq!(at_once("db-0.db.shop.mezzo.internal"), None);
}

#[tokio::test]
async fn name_waits_for_snapshot_and_gives_instances_only_if_not_translated() {
    let master = Arc::new(FakeMaster::default());
    let table = StableNames::default();
    let cache = Cache::new(master.clone());
    table.set_syncing(true);
    let mut early = pin!(resolve(DB, &table, &cache, || true));
    assert_eq!(early.as_mut().now_or_never(), None);
    announce(&table, true);
    table.set_syncing(false);
    assert_eq!(early.await.unwrap()[0].addresses, ["10.207.0.1"]);
    assert_eq!(master.lookups.load(Ordering::Relaxed), 0);

    announce(&table, false);
    assert_eq!(resolve(DB, &table, &cache, || true).await.unwrap()[0].addresses[0], "10.0.0.1");
}

#[test]
fn alias_hides_addresses_of_outside_name_and_internal_task_gets_no_outside_answer() {
    let table = StableNames::default();
    let names = vec![DB.to_owned(), "api.example.com@back@shop".to_owned()];
    table.insert(Ipv4Addr::new(10, 207, 0, 1), AddressNames { names, is_translated: true });
    let subject = |name, kind, is_internal| {
        let scope = TaskScope {
            role: "shop".to_owned(),
            domain: "shop.mezzo.internal".to_owned(),
            segments: vec!["back".to_owned()],
            is_internal,
            ..TaskScope::default()
        };
        let mut query = Query::parse(&query(name, kind).to_vec().unwrap()).unwrap();
        query.apply_scope([10, 192, 0, 2].into(), &scope, &table);
        query.subject
    };

    let db = Subject::Instances(vec![Key::Cluster(DB.to_owned())], Default::default());
    assert_eq!(subject("API.example.com.", A, false), db);
    assert_eq!(subject("api.example.com.", AAAA, true), db);
    assert_eq!(subject("db.", A, false), db);
    assert_eq!(subject("api.example.com.", TXT, false), Subject::Foreign);
    assert_eq!(subject("example.com.", A, false), Subject::Foreign);
    assert_eq!(subject("example.com.", TXT, true), Subject::Error(NXDomain));
}

#[tokio::test]
async fn peers_are_unknown_while_a_listed_task_lacks_an_address() {
    let dns = Dns::new(Arc::new(FakeMaster::default()), Vec::new());

    assert_eq!(dns.look_up_peers("db-starting.shop.mezzo.internal").await, None);
    assert_eq!(dns.look_up_peers(DB).await, Some(vec![Ipv4Addr::new(10, 0, 0, 1)]));
}

#[tokio::test]
async fn forgetting_a_domain_repeats_only_the_lookups_of_its_names() {
    let master = Arc::new(FakeMaster::default());
    let cache = Cache::new(master.clone());
    let [known, absent, other] = ["db-0.db.shop", "new-0.db.shop", "db-0.db.bank"]
        .map(|name| Key::Cluster(format!("{name}.mezzo.internal")));
    for key in [&known, &absent, &other] {
        cache.get(key, || true).await.unwrap();
    }

    cache.forget_below(DB);

    assert!(!cache.contains(&known) && cache.contains(&other));
    cache.get(&absent, || true).await.unwrap();
    assert_eq!(master.lookups.load(Ordering::Relaxed), 4);
}
