//! Networks and their segments.

use serde_json::json;

use super::{app, apps, paths, read};
use crate::{Options, translate, yaml_documents};

#[test]
fn segments_have_the_names_of_dockers_networks() {
    let translation = read(
        "
        networks:
          back: {ipam: {config: [{subnet: 172.20.0.0/24}]}, enable_ipv6: true, attachable: true}
          named: {name: common}
          proxy: {external: true}
          old: {external: {name: blog_default}}
        services:
          a: {image: a}
          b: {image: a, networks: [back, named, proxy, old]}
          c: {image: a, network_mode: bridge}
          d: {image: a, network_mode: none}
        ",
    );

    let segments = Vec::from_iter(apps(&translation).into_iter().map(|app| app.mezzo.segments));
    assert_eq!(
        json!(segments),
        json!([["shop_default"], ["blog_default", "common", "proxy", "shop_back"], ["bridge"], []])
    );
    assert_eq!(paths(&translation.messages.warnings), "");
}

#[test]
fn copy_of_a_project_shares_only_external_networks() {
    let text = "
        networks: {default: {name: shop}, proxy: {external: true, name: edge}}
        services: {a: {image: a, networks: [default, proxy]}}";
    let options = Options { group: Some("staging".to_owned()), ..Options::default() };

    let translation = translate(yaml_documents(text).unwrap(), &options);
    assert_eq!(paths(&translation.messages.warnings), "networks.default.name");
    let copy = apps(&translation).remove(0);
    assert_eq!(json!(copy.mezzo.segments), json!(["edge", "staging_default"]));
}

#[test]
fn warns_if_service_on_the_hosts_network_depends_on_an_isolated_service() {
    for (keys, is_warned) in [("", true), ("x-mezzo: {allowFrom: all}", false)] {
        let translation = read(&format!(
            "services: {{a: {{image: a, network_mode: host, depends_on: [b]}}, b: {{image: b, {keys}}}}}"
        ));
        assert_eq!(paths(&translation.messages.warnings).contains("a.depends_on"), is_warned);
    }
}

#[test]
fn service_is_internal_only_if_all_its_networks_are() {
    let translation = read(
        "
        networks: {default: {internal: true}, back: {internal: true}, front: }
        services:
          a: {image: a, ports: ['5432:5432', '80']}
          b: {image: a, networks: [back]}
          c: {image: a, networks: [back, front]}
        ",
    );
    let apps = apps(&translation);
    assert_eq!(Vec::from_iter(apps.iter().map(|app| app.mezzo.internal)), [true, true, false]);
    assert!(apps[0].mezzo.routes.is_empty() && apps[0].ports().all(|it| it.host_port.is_none()));
    assert!(!app("").mezzo.internal);
}

#[test]
fn refuses_protections_that_cannot_be_enforced() {
    let translation = read(
        "
        networks:
          back: {internal: true, driver_opts: {com.docker.network.driver.mtu: 1400}}
          quiet: {driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}
          secret: {driver: overlay, driver_opts: {encrypted: ''}}
        services:
          a: {image: a, network_mode: host, networks: [back]}
        ",
    );
    assert_eq!(
        paths(&translation.messages.errors),
        "networks.quiet.driver_opts.com.docker.network.bridge.enable_icc \
         networks.secret.driver_opts.encrypted a.network_mode"
    );
}
