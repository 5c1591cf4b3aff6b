//! Tests of the fetcher cache.

use std::sync::atomic::{AtomicUsize, Ordering};

use mezzo_agent_images::ImagesConfig;

use super::*;

#[test]
fn cached_file_is_shared_only_within_a_principal_and_role() {
    let requests = AtomicUsize::new(0);
    let server = serve(move |_, stream| {
        let version = requests.fetch_add(1, Ordering::SeqCst).to_string();
        respond(stream, "200 OK", "", version.as_bytes());
    });
    let fixture = Fixture::new();
    let store = Images::new(ImagesConfig::new(fixture.directory.path().join("store")));
    let fetcher = fixture.fetcher.clone().with_cache(store);

    let uris = [Uri { cache: Some(true), ..uri(&format!("{server}/file")) }];
    for (principal, role, version) in [
        ("marathon", "shop", "0"),
        ("marathon", "bank", "1"),
        ("marathon", "shop/test", "2"),
        ("ann", "shop", "3"),
        ("marathon", "shop", "0"),
    ] {
        let tenant = Tenant { principal: principal.to_owned(), role: role.to_owned() };
        fetcher.fetch(&uris, &fixture.sandbox(), None, &tenant, &CancellationToken::new()).unwrap();
        assert_eq!(fixture.read("file"), version, "{tenant:?}");
    }
}
