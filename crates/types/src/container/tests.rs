use mezzo_proto::v1::capability_info::Capability;
use mezzo_proto::v1::container_info::docker_info::Network;
use mezzo_proto::v1::container_info::{DockerInfo, MesosInfo};
use mezzo_proto::v1::r_limit_info::r_limit;
use proptest::prelude::*;

use super::*;

fn docker_info(parameters: &[(&str, &str)]) -> v1::ContainerInfo {
    let parameter =
        |&(key, value): &(&str, &str)| v1::Parameter { key: key.into(), value: value.into() };
    let docker = DockerInfo {
        image: "nginx".into(),
        parameters: parameters.iter().map(parameter).collect(),
        ..DockerInfo::default()
    };
    v1::ContainerInfo { r#type: Type::Docker as i32, docker: Some(docker), ..Default::default() }
}

fn mesos_info() -> v1::ContainerInfo {
    v1::ContainerInfo { r#type: Type::Mesos as i32, ..Default::default() }
}

fn docker(parameters: &[(&str, &str)]) -> ContainerRequest {
    ContainerRequest::parse(Some(&docker_info(parameters))).unwrap()
}

#[track_caller]
fn assert_refused(info: &v1::ContainerInfo, fragment: &str) {
    let message = ContainerRequest::parse(Some(info)).unwrap_err().to_string();
    assert!(message.contains(fragment), "{message}");
}

fn volume(target: &str, host_path: &str) -> v1::Volume {
    v1::Volume {
        container_path: target.into(),
        host_path: Some(host_path.into()),
        ..v1::Volume::default()
    }
}

#[test]
fn image_file_is_read_only_and_stays_in_its_image() {
    use v1::volume::Mode;

    let parse = |name: &str, mode: Mode| {
        let docker = v1::image::Docker { name: "tools".into(), ..Default::default() };
        let r#type = v1::image::Type::Docker as i32;
        let volume = v1::Volume {
            mode: mode as i32,
            container_path: "/a".into(),
            image: Some(v1::Image { r#type, docker: Some(docker), ..Default::default() }),
            image_file: Some(name.into()),
            ..Default::default()
        };
        VolumeRequest::parse(&volume, "")
    };

    assert!(parse("file", Mode::Ro).unwrap().source.image().is_some());
    assert!(parse("file", Mode::Rw).is_err());
    for name in ["", "..", "/etc", "link/passwd"] {
        assert!(parse(name, Mode::Ro).is_err(), "{name}");
    }
}

/// Regression test: one task made the agent create 100,000 directories, while other launches
/// waited.
#[test]
fn refuses_deep_volume_paths() {
    let info = |target: &str, source: &str| v1::ContainerInfo {
        volumes: vec![volume(target, source)],
        ..mesos_info()
    };
    let deepest = "d/".repeat(32);
    let too_deep = "d/".repeat(33);
    ContainerRequest::parse(Some(&info(&deepest, &deepest))).unwrap();
    assert_refused(&info(&too_deep, "data"), "more than 32 components");
    assert_refused(&info("data", &too_deep), "more than 32 components");
}

#[test]
fn docker_parameters_become_settings() {
    let request = docker(&[
        ("env", "A=b=c"),
        ("user", "1:2"),
        ("shm-size", "2g"),
        ("ulimit", "memlock=-1"),
        ("ulimit", "nofile=10:20"),
        ("pid", "host"),
        ("net", "none"),
        ("read-only", ""),
        ("tty", "false"),
        ("label", "MESOS_TASK_ID=x"),
        ("security-opt", "seccomp:unconfined"),
        ("volume", "data:/data/:ro"),
        ("tmpfs", "/tmp:rw,size=1m"),
        ("device", "/dev/fuse:rwm"),
    ]);

    assert_eq!(request.overrides.environment, [("A".to_owned(), "b=c".to_owned())]);
    assert_eq!(request.overrides.user.as_deref(), Some("1:2"));
    assert_eq!(request.shm_bytes, Some(2 << 30));
    let limits = [
        Rlimit { kind: r_limit::Type::RlmtMemlock, soft: u64::MAX, hard: u64::MAX },
        Rlimit { kind: r_limit::Type::RlmtNofile, soft: 10, hard: 20 },
    ];
    assert_eq!(request.rlimits, limits);
    assert!(request.host_pid_namespace && request.read_only_root);
    assert_eq!(request.network, NetworkMode::None);
    assert_eq!(request.seccomp, SeccompRequest::Unconfined);

    let volume = |target, source, read_only| VolumeRequest::new(target, source, read_only).unwrap();
    let volumes = [
        volume("/data", VolumeSource::Named { name: "data".into(), copy: true }, true),
        volume(
            "/tmp",
            VolumeSource::Tmpfs(TmpfsRequest { bytes: Some(1 << 20), ..Default::default() }),
            false,
        ),
        volume("/dev/fuse", VolumeSource::Device("/dev/fuse".into()), false),
    ];
    assert_eq!(request.volumes, volumes);
}

#[test]
fn errors_name_the_docker_parameter() {
    for (key, value, fragment) in [
        ("link", "db:hunter2", "parameter \"link\": it is not supported"),
        ("net", "container:db", "the network name \"container:db\""),
        ("tty", "maybe", "use true or false"),
        ("pid", "container:x", "must be 'host' or 'private'"),
        ("shm-size", "99999999999g", "positive size"),
        ("shm-size", "0", "positive size"),
        ("ulimit", "nofile=2:1", "must not exceed"),
        ("ulimit", "files=1", "NAME=SOFT"),
        ("hostname", "a\nb", "at most 64 ASCII characters"),
        ("cap-add", "FLY", "such as NET_ADMIN"),
        ("volume", "../x:/x", "the volume name \"../x\""),
        ("volume", "/a/../etc:/x", "'..' component"),
        ("volume", "/a:/proc/sys", "cannot be mounted in /proc"),
        ("volume", "/a://.", "the root directory"),
        ("device", "/dev/../etc/shadow", "'..' component"),
        ("tmpfs", "/x:bind", "options of tmpfs(5)"),
        ("tmpfs", "/x:mode=8", "options of tmpfs(5)"),
        ("volume", "/a:/b:rshared", "use the options"),
        ("volume", "/a:ro", "use TARGET"),
        ("mount", "type=bind,src=a,dst=/b", "source=/PATH"),
        ("dns", "example.org", "use an IP address"),
        ("dns-search", "a\nnameserver", "without spaces"),
        ("add-host", "db", "NAME:IP_ADDRESS"),
        ("log-opt", "max-file=0", "positive number"),
    ] {
        assert_refused(&docker_info(&[(key, value)]), fragment);
    }
}

#[test]
fn mount_parameter_equals_the_short_forms() {
    for (mount, short) in [
        ("type=bind,src=/a,dst=/b,readonly", ("volume", "/a:/b:z,ro,rslave")),
        ("source=a,target=/b,volume-nocopy", ("volume", "a:/b:nocopy")),
        ("target=/b", ("volume", "/b")),
        ("type=tmpfs,dst=/b,tmpfs-size=1024,tmpfs-mode=0700", ("tmpfs", "/b:size=1k,mode=700")),
    ] {
        assert_eq!(docker(&[("mount", mount)]), docker(&[short]));
    }
}

fn on_networks(names: &[&str], mappings: &[(u32, &str)]) -> v1::ContainerInfo {
    let mapping = |&(host_port, protocol): &(u32, &str)| v1::network_info::PortMapping {
        host_port,
        container_port: 80,
        protocol: Some(protocol.into()),
    };
    let network = |&name: &&str| v1::NetworkInfo {
        name: Some(name.into()),
        port_mappings: mappings.iter().map(mapping).collect(),
        ..Default::default()
    };
    v1::ContainerInfo { network_infos: names.iter().map(network).collect(), ..mesos_info() }
}

#[test]
fn docker_and_mesos_notations_select_the_same_network() {
    let mode = |info| ContainerRequest::parse(Some(&info)).unwrap().network;
    for (network, name) in [
        (Network::Host, ""),
        (Network::Host, "host"),
        (Network::None, "none"),
        (Network::Bridge, "bridge"),
        (Network::Bridge, "mesos-bridge"),
        (Network::User, "overlay"),
    ] {
        let mut info = docker_info(&[]);
        info.docker.as_mut().unwrap().set_network(network);
        info.network_infos = on_networks(&["overlay"], &[]).network_infos;
        let expected = mode(on_networks(&[name], &[]));
        assert_eq!(mode(info), expected);
        assert_eq!(docker(&[("net", name)]).network, expected);
    }
}

#[test]
fn refuses_contradictory_networks_and_invalid_mappings() {
    for (info, fragment) in [
        (on_networks(&["bridge", "host"], &[]), "cannot be combined"),
        (on_networks(&["bridge", "mesos-bridge"], &[]), "join it only once"),
        (on_networks(&["../a"], &[]), "the network name"),
        (on_networks(&[""], &[(80, "tcp")]), "use the network 'bridge'"),
        (on_networks(&["a"], &[(65616, "tcp")]), "host_port 65616"),
        (on_networks(&["a"], &[(80, "sctp")]), "use tcp or udp"),
        (on_networks(&["a"], &[(80, "udp"), (80, ""), (80, "TCP")]), "host port 80/tcp"),
        (on_networks(&["a"], &[(80, "tcp@10.0.0.1"), (80, "tcp@0.0.0.0")]), "host port 80/tcp"),
        (on_networks(&["a"], &[(80, "tcp@127.0.0.1")]), "CNI plugins"),
        (on_networks(&["bridge"], &[(53, "udp@127.0.53.2")]), "the agent's DNS server"),
        (on_networks(&["bridge"], &[(53, "udp@::ffff:127.0.53.1")]), "as an IPv4 address"),
        (on_networks(&["bridge"], &[(53, "udp@127.0.0.53")]), "systemd-resolved"),
        (on_networks(&["bridge"], &[(53, "udp@224.0.0.251")]), "unicast"),
        (on_networks(&["bridge"], &[(80, "tcp@::1")]), "use 127.0.0.1"),
        (on_networks(&["bridge"], &[(80, "tcp@")]), "use an IP address"),
    ] {
        assert_refused(&info, fragment);
    }
}

#[test]
fn refuses_allowed_roles_that_would_not_apply() {
    let allowing = |network, roles: &[&str], all| {
        let mut info = on_networks(&[network], &[]);
        let roles = roles.iter().map(|&role| role.to_owned()).collect();
        info.network_infos[0].allow_from =
            Some(v1::network_info::AllowFrom { roles, all, segments: Vec::new() });
        info
    };

    let valid = allowing("dcos", &["shop"], None);
    assert!(ContainerRequest::parse(Some(&valid)).unwrap().network.joins_cluster());

    let mut overridden = docker_info(&[("net", "cluster")]);
    overridden.network_infos = valid.network_infos;
    for (info, fragment) in [
        (overridden, "does not use that entry"),
        (allowing("", &["shop"], None), "does not use that entry"),
        (allowing("bridge", &["shop"], None), "only the network 'cluster'"),
        (allowing("cluster", &["shop"], Some(true)), "either name"),
        (allowing("cluster", &[], None), "either name"),
        (allowing("cluster", &["shop/"], None), "ends with a slash"),
        (allowing("cluster", &["shop"; 33], None), "at most 32"),
    ] {
        assert_refused(&info, fragment);
    }
}

#[test]
fn refuses_segments_that_would_not_apply() {
    let joining = |network, segments: &[&str]| {
        let mut info = on_networks(&[network], &[]);
        info.network_infos[0].segments = segments.iter().map(|&name| name.to_owned()).collect();
        info
    };
    let mut internal = joining("bridge", &[]);
    internal.network_infos[0].internal = Some(true);

    assert!(ContainerRequest::parse(Some(&joining("cluster", &["back"]))).is_ok());
    for (info, fragment) in [
        (internal, "only the network 'cluster'"),
        (joining("bridge", &["back"]), "only the network 'cluster'"),
        (joining("", &["back"]), "does not use that entry"),
        (joining("cluster", &[""]), "use 1 to 128"),
        (joining("cluster", &["bank back"]), "without spaces"),
        (joining("cluster", &["back"; 129]), "at most 128"),
    ] {
        assert_refused(&info, fragment);
    }
}

#[test]
fn peers_need_the_cluster_network_and_a_name_on_it() {
    for (network, name) in [("bridge", "instances.db.mezzo.internal"), ("cluster", "example.org")] {
        let mut info = on_networks(&[network], &[]);
        info.network_infos[0].peers_name = Some(name.to_owned());
        assert_refused(&info, "peers_name");
    }
}

#[test]
fn search_domain_cannot_add_lines_to_resolv_conf() {
    let mut info = on_networks(&["cluster"], &[]);
    info.network_infos[0].search_domains = vec!["shop\nnameserver".to_owned()];
    assert_refused(&info, "the search domain");
}

#[test]
fn capabilities_follow_docker_and_mesos() {
    let [chown, kill, admin] =
        ["CHOWN", "KILL", "CAP_NET_ADMIN"].map(|n| capability_bit(n).unwrap());
    let bounding_set = |parameters| docker(parameters).capabilities.bounding_set(chown | kill);
    assert_eq!(bounding_set(&[("cap-add", "net_admin"), ("cap-drop", "KILL")]), chown | admin);
    assert_eq!(bounding_set(&[("cap-add", "KILL"), ("cap-drop", "ALL")]), kill);
    assert_eq!(bounding_set(&[("cap-add", "ALL"), ("cap-drop", "KILL")]), !kill);

    let capability_info =
        |capability: Capability| Some(v1::CapabilityInfo { capabilities: vec![capability as i32] });
    let mut linux = v1::LinuxInfo {
        effective_capabilities: capability_info(Capability::Kill),
        ..Default::default()
    };
    let info = |linux: &v1::LinuxInfo| v1::ContainerInfo {
        linux_info: Some(linux.clone()),
        ..mesos_info()
    };

    let request = ContainerRequest::parse(Some(&info(&linux))).unwrap();
    assert_eq!(request.capabilities.bounding_set(u64::MAX), kill);
    assert!(request.is_root_equivalent());

    linux.bounding_capabilities = capability_info(Capability::Chown);
    assert_refused(&info(&linux), "must also be in bounding_capabilities");
}

#[test]
fn privileged_container_has_no_user_namespace() {
    assert!(docker(&[]).has_user_namespace() && !docker(&[]).is_root_equivalent());
    let privileged = docker(&[("privileged", "true")]);
    assert!(!privileged.has_user_namespace() && privileged.is_root_equivalent());
}

#[test]
fn real_time_priority_is_root_equivalent() {
    assert!(docker(&[("ulimit", "rtprio=0:1")]).is_root_equivalent());
    assert!(!docker(&[("ulimit", "rtprio=0"), ("ulimit", "nofile=64")]).is_root_equivalent());
}

#[test]
fn absolute_container_path_needs_an_image() {
    let mut info = v1::ContainerInfo { volumes: vec![volume("/etc", "own")], ..mesos_info() };
    assert_refused(&info, "needs an image");

    let docker = v1::image::Docker { name: "nginx".into(), ..Default::default() };
    let image = v1::Image {
        r#type: v1::image::Type::Docker as i32,
        docker: Some(docker),
        cached: Some(false),
        ..Default::default()
    };
    info.mesos = Some(MesosInfo { image: Some(image) });
    let request = ContainerRequest::parse(Some(&info)).unwrap();
    assert_eq!(request.volumes[0].source, VolumeSource::SandboxPath("own".into()));
    assert!(request.image.is_some_and(|image| image.always_pull));
}

#[test]
fn volumes_are_distinct_and_limited() {
    let with_volumes = |volumes| v1::ContainerInfo { volumes, ..mesos_info() };
    assert_refused(
        &with_volumes(vec![volume("a", "/x"), volume("./a/", "/y")]),
        "same container path",
    );
    let many = (0..129).map(|number| volume(&format!("v{number}"), "/x"));
    assert_refused(&with_volumes(many.collect()), "at most 128 volumes");
}

proptest! {
    #[test]
    fn accepted_paths_never_lead_upwards(
        key in "volume|tmpfs|device",
        value in "(/dev)?[/.:aé,=]{0,12}(:ro|:rw)?",
    ) {
        let Ok(request) = ContainerRequest::parse(Some(&docker_info(&[(&key, &value)]))) else {
            return Ok(());
        };

        let VolumeRequest { target, source, .. } = &request.volumes[0];
        let source = match source {
            VolumeSource::HostPath(path) if path == "/" => target,
            VolumeSource::HostPath(path)
            | VolumeSource::Device(path)
            | VolumeSource::Named { name: path, .. } => path,
            _ => target,
        };
        for path in [target, source] {
            let mut parts = path.strip_prefix('/').unwrap_or(path).split('/');
            prop_assert!(parts.all(|part| !matches!(part, "" | "." | "..")), "{path}");
        }
    }
}
