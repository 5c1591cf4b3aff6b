//! Resource usage of tasks, as reported by the CLI, the HTTP endpoints and the metrics.

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options};
use serde_json::Value;

use crate::framework::{Probe, task};

/// Task that sends itself 1000 UDP datagrams of 500 bytes each, followed by 1 MiB over TCP. It then
/// tries to bind a port that it was not allocated, and sleeps.
const TRAFFIC: &str = r#"exec perl -MSocket -e '
    socket(my $datagrams, PF_INET, SOCK_DGRAM, 0) or die $!;
    bind($datagrams, sockaddr_in(0, INADDR_LOOPBACK)) or die $!;
    for (1..1000) {
        send($datagrams, "x" x 500, 0, getsockname($datagrams)) == 500 or die $!;
        recv($datagrams, my $got, 1000, 0);
    }
    socket(my $listener, PF_INET, SOCK_STREAM, 0) or die $!;
    bind($listener, sockaddr_in(0, INADDR_LOOPBACK)) or die $!;
    listen($listener, 1) or die $!;
    socket(my $client, PF_INET, SOCK_STREAM, 0) or die $!;
    connect($client, getsockname($listener)) or die $!;
    accept(my $server, $listener) or die $!;
    for (1..64) {
        syswrite($client, "x" x 16384) == 16384 or die $!;
        for (my $left = 16384; $left > 0;) { $left -= sysread($server, my $got, $left) || die $!; }
    }
    socket(my $other, PF_INET, SOCK_STREAM, 0) or die $!;
    bind($other, sockaddr_in(30999, INADDR_LOOPBACK)) and die "bound";
    sleep 1000;
'"#;

/// Parses a JSON array and returns its only element.
fn only_element(json: &[u8]) -> serde_json::Value {
    let list: Vec<serde_json::Value> =
        serde_json::from_slice(json).expect("the JSON should be an array");
    let [element] = list.try_into().expect("the array should have one element");
    element
}

#[tokio::test]
async fn all_interfaces_report_same_usage() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    // This script keeps 20 MB of memory allocated and runs a busy loop.
    let script = "head -c 20000000 /dev/zero | tail -c 20000000 | (sleep 1000; cat) & \
                  while :; do :; done";
    probe.launch(task("hungry").cpus(0.3).mem(128.0).shell(script));
    probe.until_running("hungry").await;

    let stats = ["--output", "json", "stats", "--interval", "500ms", "hungry"];
    let mut anon_bytes = 0;
    for _ in 0..60 {
        let output = cluster.mezzo(&stats).expect("mezzo should run");
        let stats_row = only_element(&output.stdout);
        anon_bytes =
            stats_row["mem_anon_bytes"].as_u64().expect("the memory usage should be a number");
        let cpus = stats_row["cpus"].as_f64().expect("the CPU usage should be a number");
        assert!(cpus <= 0.5, "{stats_row}");
        assert_eq!(stats_row["cpus_limit"], 0.3);
        assert_eq!(stats_row["mem_limit_bytes"], 128 << 20);

        if anon_bytes >= 20_000_000 && cpus > 0.0 && stats_row["throttled"].as_f64() > Some(0.0) {
            break;
        }
        anon_bytes = 0;
    }
    assert!(anon_bytes >= 20_000_000, "the task should use 20 MB of memory and be throttled");

    let table = cluster.mezzo(&["stats", "hungry"]).expect("mezzo should run");
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    assert!(table.contains(" of 128 MiB"), "{table}");

    let top = cluster
        .mezzo(&["--output", "json", "top", "-n", "1", "-i", "200ms"])
        .expect("mezzo should run");
    assert_eq!(only_element(&top.stdout)["task_id"], "hungry");
    let top = cluster.mezzo(&["top", "-n", "1", "-i", "200ms"]).expect("mezzo should run");
    let top = String::from_utf8_lossy(&top.stdout).into_owned();
    assert!(top.starts_with("1 task on 1 agent, "), "{top}");

    let agent = cluster.agent_address().to_owned();
    for path in ["/monitor/statistics", "/slave(1)/monitor/statistics.json", "/containers"] {
        let entry = only_element(cluster.get(&agent, path).expect("GET should succeed").as_bytes());
        assert_eq!(entry["executor_id"], "hungry", "{entry}");
        assert_eq!(entry["statistics"]["mem_limit_bytes"], 128 << 20, "{entry}");
        assert!(entry["statistics"]["cpus_user_time_secs"].as_f64() > Some(0.0), "{entry}");
        assert_eq!(entry.get("container_id").is_some(), path == "/containers", "{entry}");
    }

    let metrics = cluster.get(&agent, "/metrics").expect("GET should succeed");
    let labels = r#"executor="hungry",task="hungry",role="*"}"#;
    for name in ["mezzo_task_cpu_seconds_total", "mezzo_task_memory_anon_bytes"] {
        let line = metrics.lines().find(|line| line.starts_with(name) && line.contains(labels));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        assert!(value > Some(0.0), "{name}: {line:?}");
    }

    let unknown = cluster.mezzo(&["stats", "nobody"]).expect("mezzo should run");
    let message = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(message.contains("task \"nobody\" was not found"), "{message}");
}

/// Returns the value of the first `/metrics` line that starts with `prefix`.
fn metric(metrics: &str, prefix: &str) -> Option<f64> {
    let line = metrics.lines().find(|line| line.starts_with(prefix))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[tokio::test]
async fn ebpf_counters_are_exact() {
    // Allow the task to bind ephemeral ports (port 0). Fixed ports could collide with those of
    // concurrent tests.
    let flags = ["--ports-policy=enforce", "--ports-allow-ephemeral"].map(str::to_owned);
    let options = Options { agent_flags: flags.to_vec(), ..Options::default() };
    let mut cluster = Cluster::start(options).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("talker").shell(TRAFFIC));
    probe.until_running("talker").await;

    let stats = ["--output", "json", "stats", "--interval", "100ms", "talker"];
    let stats_row = cluster
        .wait("the task to be refused a port", |cluster| {
            let output = cluster.mezzo(&stats).ok()?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{stderr}");
            let stats_row = only_element(&output.stdout);
            (stats_row["port_denials"] != 0).then_some(stats_row)
        })
        .expect("the wait should succeed");

    // Each datagram also counts 20 bytes of IPv4 header and 8 bytes of UDP header.
    for direction in ["in", "out"] {
        assert_eq!(stats_row[format!("net_ipv4_udp_{direction}_packets")], 1000, "{stats_row}");
        assert_eq!(stats_row[format!("net_ipv4_udp_{direction}_bytes")], 528_000, "{stats_row}");
        let tcp = stats_row[format!("net_ipv4_tcp_{direction}_bytes")].as_u64();
        // The task owns both ends of the TCP connection. Each direction therefore counts the 1 MiB
        // of data once, plus the headers of data packets and acknowledgements.
        assert!(tcp > Some(1 << 20) && tcp < Some(2 << 20), "{stats_row}");
    }

    let features_off = stats_row["features_off"].to_string();
    assert!(
        !["network", "ports", "scheduler"].iter().any(|name| features_off.contains(name)),
        "{stats_row}"
    );
    assert!(stats_row["run_queue_delay_p99_ns"].as_u64() >= Some(1024), "{stats_row}");
    assert!(stats_row["execs"].as_u64() > Some(0) && stats_row["denials"] == 1, "{stats_row}");

    let denial = &stats_row["recent_denials"][0];
    let expected = ["bind", "tcp", "ipv4", "perl"].map(Value::from);
    let actual = ["call", "protocol", "family", "command"].map(|name| denial[name].clone());
    assert_eq!(actual, expected, "{stats_row}");
    assert_eq!((&denial["port"], &denial["enforced"]), (&Value::from(30_999), &Value::from(true)));

    let table =
        cluster.mezzo(&["stats", "--interval", "100ms", "talker"]).expect("mezzo should run");
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    assert!(table.contains("ago: bind tcp/ipv4 port 30999 by perl (pid "), "{table}");

    let top = ["--output", "json", "top", "-n", "1", "-i", "100ms", "--sort", "net"];
    let top = only_element(&cluster.mezzo(&top).expect("mezzo should run").stdout);
    assert_eq!((&top["denials"], &top["net_ipv4_udp_in_bytes"]), (&1.into(), &528_000.into()));

    let agent = cluster.agent_address().to_owned();
    let entry = only_element(
        cluster.get(&agent, "/monitor/statistics").expect("GET should succeed").as_bytes(),
    );
    let statistics = &entry["statistics"];

    let sum = |direction: &str| {
        let bytes_of =
            |protocol: &str| stats_row[format!("net_{protocol}_{direction}_bytes")].as_u64();
        let all = ["ipv4_tcp", "ipv4_udp", "ipv4_other", "ipv6_tcp", "ipv6_udp", "ipv6_other"];
        all.into_iter().filter_map(bytes_of).sum::<u64>()
    };
    for (direction, field) in [("in", "net_rx_bytes"), ("out", "net_tx_bytes")] {
        let reported = statistics[field].as_u64().unwrap_or_default();
        let before = sum(direction);
        // The agent's counter (`reported`) may be slightly higher than the earlier reading
        // (`before`), because a last TCP ACK may have arrived in between.
        assert!((before..before + 1000).contains(&reported), "{direction}: {before}, {entry}");
    }

    let udp = r#"family="ipv4",protocol="udp",direction="in"}"#;
    let total_metric = format!("mezzo_tasks_network_bytes_total{{{udp}");
    let metrics = cluster.get(&agent, "/metrics").expect("GET should succeed");
    let framework = stats_row["framework_id"].as_str().expect("the id should be a string");
    let labels = format!(r#"framework="{framework}",executor="talker",task="talker",role="*""#);
    let line = format!("mezzo_task_network_bytes_total{{{labels},{udp}");
    assert_eq!(metric(&metrics, &line), Some(528_000.0), "{metrics}");
    let line = format!(r#"mezzo_task_run_queue_delay_seconds_bucket{{le="+Inf",{labels}"#);
    assert!(metric(&metrics, &line) > Some(0.0), "{metrics}");
    let line = format!(r#"mezzo_task_denials_total{{{labels},kind="port"}}"#);
    assert_eq!(metric(&metrics, &line), Some(1.0), "{metrics}");
    assert_eq!(metric(&metrics, &total_metric), Some(528_000.0), "{metrics}");
    assert_eq!(metric(&metrics, r#"mezzo_ebpf_feature{feature="network"}"#), Some(1.0));
    assert_eq!(metric(&metrics, "mezzo_ebpf_entries "), Some(1.0));

    // The totals still include the task after it has ended.
    let kill = cluster.mezzo(&["kill", "talker"]).expect("mezzo should run");
    assert!(kill.status.success(), "{}", String::from_utf8_lossy(&kill.stderr));
    probe.until_state("talker", TaskState::TaskKilled).await;
    let metrics = cluster
        .wait("the task to be removed from eBPF accounting", |cluster| {
            let metrics = cluster.get(&agent, "/metrics").ok()?;
            let departed = metric(&metrics, "mezzo_ebpf_departures_total") == Some(1.0);
            (departed && !metrics.contains("talker")).then_some(metrics)
        })
        .expect("the wait should succeed");
    assert_eq!(metric(&metrics, &total_metric), Some(528_000.0), "{metrics}");
}

#[tokio::test]
async fn disabled_counters_are_absent_and_explained() {
    let flags = ["--ebpf=off", "--isolation=pids,namespaces"].map(str::to_owned);
    let options = Options { agent_flags: flags.to_vec(), ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("quiet").shell("sleep 1000"));
    probe.until_running("quiet").await;

    let stats = ["--output", "json", "stats", "--interval", "100ms", "quiet"];
    let stats_row = only_element(&cluster.mezzo(&stats).expect("mezzo should run").stdout);
    let ebpf_counters = ["net_in_bytes", "block_read_bytes", "denials", "run_queue_delay_seconds"];
    for name in ebpf_counters.into_iter().chain(["cpus", "cpu_user_seconds", "mem_bytes"]) {
        assert_eq!(stats_row[name], Value::Null, "{name}: {stats_row}");
    }
    assert!(stats_row["threads"].as_u64() > Some(0), "{stats_row}");
    assert_eq!(stats_row["features_off"].as_array().map(Vec::len), Some(9), "{stats_row}");

    let table =
        cluster.mezzo(&["stats", "--interval", "100ms", "quiet"]).expect("mezzo should run");
    let table = String::from_utf8_lossy(&table.stdout).into_owned();
    assert!(table.contains("network traffic is not counted, because eBPF is disabled"), "{table}");

    let top = cluster.mezzo(&["top", "-n", "1", "-i", "100ms"]).expect("mezzo should run");
    let top = String::from_utf8_lossy(&top.stdout).into_owned();
    assert!(top.contains("; 1 agent cannot measure all values"), "{top}");

    let metrics = cluster.get(cluster.agent_address(), "/metrics").expect("GET should succeed");
    assert_eq!(metric(&metrics, r#"mezzo_ebpf_feature{feature="network"}"#), Some(0.0));
    assert!(metrics.contains("mezzo_task_threads{"), "{metrics}");
    for absent in ["network_bytes", "mezzo_task_memory", "mezzo_task_cpu_seconds"] {
        assert!(!metrics.contains(absent), "{absent}: {metrics}");
    }
}
