//! Private ports, and the routes of `--route`.

use mezzo_apps_model::App;
use mezzo_apps_model::routing::ProjectDomain;

use super::apps;
use crate::{Options, Translation, translate, yaml_documents};

/// Returns the options for a cluster that opens none of the ports in these tests.
pub(super) fn closed_cluster() -> Options {
    let mut options = Options { directory: "/nowhere/shop".into(), ..Options::default() };
    options.routing.project.closed_ports = (1..10_000).collect();
    options.routing.unoffered_ports = (1..10_000).collect();
    options.routing.unavailable_ports = (1..10_000).collect();
    options
}

fn with_routes(flags: &[&str], stored: &[App]) -> Options {
    let mut options = Options { apps: stored.to_vec(), ..closed_cluster() };
    options.routing.added = flags.iter().map(|flag| flag.parse().unwrap()).collect();
    options
}

/// Translates the service `web`, and a service `db` without ports.
fn read(keys: &str, options: &Options) -> Translation {
    let text = format!("services: {{web: {{image: a, {keys}}}, db: {{image: b}}}}");
    translate(yaml_documents(&text).unwrap(), options)
}

/// Returns each route with its service and its port in the container.
fn routes(apps: &[App]) -> Vec<String> {
    let mut lines = Vec::new();
    for app in apps {
        for route in &app.mezzo.routes {
            let port = app.ports().nth(route.port_index).unwrap();
            assert!(port.host_port.is_some());
            lines.push(format!("{route} {}:{}", app.id, port.container_port));
        }
    }
    lines
}

fn error(keys: &str, options: &Options) -> String {
    read(keys, options).messages.errors.first().unwrap().to_string()
}

#[test]
fn ports_that_the_cluster_cannot_open_stay_private_with_one_line() {
    let options = closed_cluster();
    let translation = read(
        "ports: ['5432:5432', '8080:80', '53:53/udp', {target: 25, published: 25, mode: host}, \
         '127.0.0.1:20000:90', '20000-30000:20000-30000/udp', '20001:5432', 91]",
        &options,
    );

    let web = apps(&translation).remove(1);
    assert_eq!(web.ports().filter(|port| port.host_port.is_some()).count(), 1);
    assert_eq!(routes(&[web]), ["tcp://:20001 /shop/web:5432"]);
    assert!(translation.messages.warnings.iter().all(|message| !message.path.contains("ports")));
    assert_eq!(
        translation.publication.private_ports_line(&options.routing).unwrap(),
        "private: web:80, web:53/udp, web:25, web:90, web:20000-30000/udp, web:91; \
         publish a service with --route web:80=https://HOST"
    );
}

#[test]
fn project_keeps_the_ports_that_it_has() {
    let keys = "ports: ['9000:80', '9001:53/udp']";
    let open = Options { directory: "/nowhere/shop".into(), ..Options::default() };
    let stored = apps(&read(keys, &open));

    let mut options = Options { apps: stored, lacks_agents: true, ..closed_cluster() };
    let private = |options: &Options| read(keys, options).publication.private_ports.len();
    assert_eq!(private(&options), 0);
    options.lacks_agents = false;
    assert_eq!(private(&options), 1);
    options.routing.unoffered_ports.clear();
    assert_eq!(private(&options), 0);
}

#[test]
fn route_leads_to_the_first_tcp_port_of_the_service_or_its_image() {
    let mut options = with_routes(&["web=https://a.test"], &[]);
    assert!(read("expose: [53/udp]", &options).publication.needs_image_ports);

    options.routing.image_ports = Some([("/shop/web".parse().unwrap(), vec![22, 3000])].into());
    for (keys, port) in [
        ("ports: ['53:53/udp', '8080:80', '8081:81'], expose: [70]", 80),
        ("expose: [70, 71]", 70),
        ("expose: [53/udp]", 3000),
    ] {
        let expected = format!("https://a.test /shop/web:{port}");
        assert_eq!(routes(&apps(&read(keys, &options))), [expected]);
    }
    assert!(read("ports: ['8080:80']", &options).publication.private_ports.is_empty());
}

#[test]
fn route_is_remembered_until_it_is_moved_or_removed() {
    let flags = ["web=b.test", "web:90=a.test"];
    let keys = "ports: ['8080:80', '8081:81']";
    let stored = apps(&read(keys, &with_routes(&flags, &[])));
    for repeated in [&[][..], &flags[..1], &flags[1..]] {
        assert_eq!(apps(&read(keys, &with_routes(repeated, &stored))), stored);
    }

    let mut options = with_routes(&[], &stored);
    let expected = ["http://a.test /shop/web:90", "http://b.test /shop/web:80"];
    assert_eq!(routes(&apps(&read("ports: ['8081:81', '8080:80']", &options))), expected);
    assert!(error("ports: ['8081:81']", &options).contains("port 80, which the service no longer"));

    let moved = apps(&read(keys, &with_routes(&["db:70=https://b.test"], &stored)));
    assert_eq!(routes(&moved), ["https://b.test /shop/db:70", expected[0]]);

    options.routing.removed = vec!["web=a.test".parse().unwrap()];
    assert_eq!(routes(&apps(&read(keys, &options))), [expected[1]]);
    options.routing.removed = vec!["web".parse().unwrap()];
    assert!(apps(&read(keys, &options))[1].ports().all(|port| port.host_port.is_none()));
}

#[test]
fn rollback_keeps_the_port_of_a_later_route() {
    let earlier = apps(&read("ports: ['20001:81', '20000:80']", &closed_cluster())).remove(1);
    let options = with_routes(&["web=a.test"], &[]);
    let later = apps(&read("ports: ['20000:80', '20001:81']", &options)).remove(1);
    assert_eq!(routes(&[later.with_release_of(&earlier)])[2], "http://a.test /shop/web:80");
}

#[test]
fn proxy_that_publishes_443_gets_tls_unless_the_flag_names_a_port() {
    let keys = "ports: ['443:8443', '80:8080']";
    for (flag, expected) in [
        (
            "web=https://a.test",
            &["http://a.test /shop/web:8080", "tls://a.test /shop/web:8443"][..],
        ),
        ("web:8080=https://a.test", &["https://a.test /shop/web:8080"][..]),
        ("web=http://a.test", &["http://a.test /shop/web:8080"][..]),
    ] {
        let stored = apps(&read(keys, &with_routes(&[flag], &[])));
        assert_eq!(routes(&stored), expected);
        assert_eq!(apps(&read(keys, &with_routes(&[flag], &stored))), stored);
    }
}

#[test]
fn route_without_url_uses_the_domain_of_the_project() {
    let mut options = with_routes(&["web"], &[]);
    for (has_certificates, scheme) in [(true, "https"), (false, "http")] {
        let name = "shop.apps.test".to_owned();
        options.routing.project.domain = Some(ProjectDomain { name, has_certificates });
        let expected = format!("{scheme}://web.shop.apps.test /shop/web:80");
        assert_eq!(routes(&apps(&read("expose: [80]", &options))), [expected]);
    }
}

#[test]
fn refuses_routes_that_would_lead_nowhere() {
    for (flag, keys, reason) in [
        ("wbe=a.test", "expose: [80]", "choose from db, web"),
        ("web", "expose: [80]", "needs a URL"),
        ("web=a.test", "expose: [53/udp]", "no TCP port"),
        ("web:8080=a.test", "ports: ['8080:80']", "which is 80"),
        ("web=https://a.test/api", "ports: ['443:443']", "whole host"),
        ("web:80=a.test", "network_mode: host", "cannot have a route"),
    ] {
        let mut options = with_routes(&[flag], &[]);
        options.routing.image_ports = Some([].into());
        let error = error(keys, &options);
        assert!(error.starts_with("--route ") && error.contains(reason), "{error}");
    }
}

#[test]
fn plain_http_never_goes_to_port_443() {
    for (keys, expected) in [
        ("ports: ['8443:443']", "tls://a.test /shop/web:443"),
        ("expose: [443, 80]", "https://a.test /shop/web:80"),
    ] {
        assert_eq!(
            routes(&apps(&read(keys, &with_routes(&["web=https://a.test"], &[])))),
            [expected]
        );
    }
}

#[test]
fn private_port_opens_only_on_request() {
    let keys = "ports: ['5432:5432']";
    let stored = apps(&read(keys, &closed_cluster()));
    let published = |keys: &str, flags: &[&str], stored: &[App]| {
        let mut options = with_routes(flags, stored);
        options.routing.project.closed_ports.clear();
        routes(&apps(&read(keys, &options)))
    };

    assert!(published(keys, &[], &stored).is_empty());
    let mut options = with_routes(&[], &stored);
    options.routing.project.closed_ports.clear();
    let warnings = read(keys, &options).messages.warnings;
    assert!(warnings.first().unwrap().text.ends_with("--route web:5432=tcp://:5432"));

    assert_eq!(published("ports: ['5433:5432']", &[], &stored), ["tcp://:5433 /shop/web:5432"]);
    for stored in [&stored[..], &[]] {
        let flags = ["web=tcp://:5432"; 2];
        assert_eq!(published(keys, &flags, stored), ["tcp://:5432 /shop/web:5432"]);
    }
}

#[test]
fn repeated_flag_keeps_its_port() {
    let flags = ["web=https://a.test"];
    let stored = apps(&read("ports: ['8080:80']", &with_routes(&flags, &[])));
    let changed = read("ports: ['9090:9090', '443:443', '8080:80']", &with_routes(&flags, &stored));
    assert_eq!(routes(&apps(&changed)), ["https://a.test /shop/web:80"]);
}

#[test]
fn rollback_neither_redirects_nor_revives_a_remembered_route() {
    let keys = "ports: ['20000:80'], expose: [9000, 81]";
    let earlier = apps(&read(keys, &with_routes(&["web:9000=admin.test"], &[]))).remove(1);
    let flags = ["web:80=shop.test", "web:3000=api.test"];
    let later = apps(&read("ports: ['20000:80']", &with_routes(&flags, &[]))).remove(1);

    let expected = ["tcp://:20000 /shop/web:80", "http://shop.test /shop/web:80"];
    assert_eq!(routes(&[later.with_release_of(&earlier)]), expected);
}

#[test]
fn address_is_never_split_between_services_by_accident() {
    let stored = apps(&read("expose: [80]", &with_routes(&["db:80=a.test"], &[])));
    let declared = "expose: [80], x-mezzo: {routes: [a.test]}";
    let taken_over = apps(&read(declared, &with_routes(&[], &stored)));
    assert_eq!(routes(&taken_over), ["http://a.test /shop/web:80"]);
    assert!(error(declared, &with_routes(&["db:80=a.test"], &[])).contains("file already has"));
}

#[test]
fn names_the_ports_that_open() {
    let first = read("ports: ['20000:80'], x-mezzo: {routes: [a.test]}", &closed_cluster());
    assert!(first.publication.added_routes[0].contains("tcp://:20000 opens web:80"));

    let stored = apps(&first);
    let second = read("ports: ['20000:80']", &with_routes(&[], &stored));
    assert!(second.publication.added_routes.is_empty());
}

#[test]
fn rollback_ends_the_routes_of_the_file_whose_ports_are_gone() {
    let earlier = apps(&read("ports: ['20000:80', '20001:9000']", &closed_cluster())).remove(1);
    let keys = "ports: ['20000:80', '20002:3000'], x-mezzo: {routes: ['a.test?portIndex=1']}";
    let later = apps(&read(keys, &closed_cluster())).remove(1);
    assert_eq!(routes(&[later.with_release_of(&earlier)]), ["tcp://:20000 /shop/web:80"]);
}
