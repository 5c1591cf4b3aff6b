//! Logs, files, usage, images and volumes through the master.

use std::io::Read;
use std::process::Stdio;

use mezzo_tests_harness::{Cluster, NEAR, Options, Wire, output_of};
use serde_json::json;

use super::tab::SESSION;
use super::{ACLS, BOB, OPS, Secured};
use crate::apps::{wait, with};
use crate::images::succeeded;
use crate::security::access::Keys;

#[test]
fn cli_needs_only_the_address_of_the_master() {
    let wire = Wire::new().expect("the hosts should be created");
    wire.near.run(|| {
        let master_flags = vec![format!("--ip={NEAR}"), "--insecure".to_owned()];
        let cluster = Cluster::start(Options { master_flags, ..Options::default() })
            .expect("the cluster should start");
        let agent = cluster.agent_address();
        assert!(wire.far.run(|| std::net::TcpStream::connect(agent)).is_err());

        let mezzo = |arguments: &[&str]| {
            succeeded(&wire.far.run(|| cluster.mezzo(arguments)).expect("mezzo should run"))
        };
        assert_eq!(mezzo(&["run", "--name=greeter", "--", "echo", "hello"]), "hello");
        assert_eq!(mezzo(&["logs", "--follow", "greeter"]), "hello");
        assert_eq!(mezzo(&["cp", "greeter:stdout", "-"]), "hello");
        assert!(mezzo(&["fs", "greeter"]).contains("stderr"));

        mezzo(&["run", "--detach", "--name=sleeper", "--", "sleep", "1000"]);
        assert!(mezzo(&["top", "--count=1", "--interval=1ms"]).contains("sleeper"));
        for command in
            [&["stats", "--interval=1ms", "sleeper"][..], &["images", "ls"], &["volumes", "ls"]]
        {
            mezzo(command);
        }
    });
}

#[test]
fn agent_applies_the_permissions_of_the_caller() {
    // Anonymous callers pass the master. The master's own certificate would open the sandbox for
    // them.
    let cluster = Secured::start(
        1,
        &["--authenticate-http-readonly=false", "--authenticate-http-readwrite=false"],
    );
    let mut agent = cluster.agent(&[ACLS]);
    let (stdout, download) =
        cluster.run("mkdir dir; echo '<script>' > a.html; printf hello; exec sleep 1000");
    let ops = cluster.tab(0).log_in(&OPS);
    let bob = cluster.tab(0).log_in(&BOB);

    let mut log = ops.socket();
    assert_eq!(
        log.call("readFile", &with(stdout.clone(), json!({ "follow": true })))["data"]["data"],
        ""
    );
    assert_eq!(
        log.next().expect("the log should follow")["data"],
        json!({ "offset": 0, "data": "aGVsbG8=" })
    );

    let page = ops.curl(&download("a.html"), &[]);
    assert_eq!(page.body, "<script>\n");
    for (name, value) in [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment; filename*=UTF-8''a.html"),
        ("content-security-policy", "default-src 'none'; sandbox"),
        ("x-content-type-options", "nosniff"),
    ] {
        assert_eq!(page.header(name), Some(value));
    }

    let sandbox = with(stdout.clone(), json!({ "path": "" }));
    for tab in [bob, cluster.tab(0)] {
        assert_eq!(tab.curl(&download("a.html"), &[]).status, 403);
        assert_eq!(tab.socket().call("readFile", &stdout)["error"]["status"], 403);
        assert_eq!(tab.socket().call("listFiles", &sandbox)["error"]["status"], 403);
    }

    let mut socket = ops.socket();
    socket.call("readFile", &with(stdout.clone(), json!({ "offset": -4, "length": 3 })));
    assert_eq!(
        socket.next().expect("a chunk should follow")["data"],
        json!({ "offset": 1, "data": "ZWxs" })
    );
    assert!(
        socket.call("listFiles", &sandbox).to_string().contains(r#""name":"dir","directory":true"#)
    );
    assert!(socket.call("usage", &stdout)["data"]["tasks"][0]["statistics"].is_object());
    for method in ["agentImages", "agentVolumes", "agentFeatures"] {
        assert_eq!(socket.call(method, &stdout)["type"], "data", "{method}");
    }
    let volume = with(stdout, json!({ "role": "*", "name": "absent" }));
    assert_eq!(socket.call("removeVolume", &volume)["error"]["status"], 404);

    agent.kill_agent().expect("the agent should exit");
    assert_eq!(log.next().expect("the log should fail")["error"]["status"], 503);
}

#[test]
fn agent_without_acls_refuses_restricted_caller() {
    let cluster = Secured::start(1, &[]);
    let _agent = cluster.agent(&[]);
    let (_, download) = cluster.run("exec sleep 1000");
    assert_eq!(cluster.tab(0).curl(&download("stdout"), &OPS).status, 200);
    let refused = cluster.tab(0).curl(&download("stdout"), &BOB);
    assert!(refused.status == 403 && refused.body.contains("--acls"), "{refused:?}");
}

/// Returns the number after `label` in `/proc/PID/FILE`.
fn process_counter(pid: Option<i32>, file: &str, label: &str) -> i64 {
    let path = format!("/proc/{}/{file}", pid.expect("the process should run"));
    let text = std::fs::read_to_string(path).expect("the file should be readable");
    let number = text.split_whitespace().skip_while(|word| *word != label).nth(1);
    number.and_then(|number| number.parse().ok()).expect("the file should list the counter")
}

#[test]
fn stalled_download_holds_little_memory_and_fails_at_logout() {
    let cluster = Secured::start(1, &[]);
    let agent = cluster.agent(&[ACLS]);
    let (_, download) =
        cluster.run("truncate -s 64M small; truncate -s 1G large; touch done; exec sleep 1000");
    let ops = cluster.tab(0).log_in(&OPS);
    wait("the files", || (ops.curl(&download("done"), &[]).status == 200).then_some(()));

    let memory_kib = || process_counter(cluster.masters.pid(0), "status", "RssAnon:");
    let read_bytes = || process_counter(agent.agent_pid(), "io", "rchar:");
    let memory_before = memory_kib();
    let read_before = read_bytes();

    let mut stalled =
        ops.command(&download("large")).stdout(Stdio::piped()).spawn().expect("curl should start");
    stalled
        .stdout
        .as_mut()
        .expect("stdout should be piped")
        .read_exact(&mut [0])
        .expect("the download should start");

    // Without backpressure, the stalled download would advance as far as this download does.
    assert_eq!(ops.curl(&download("small"), &[]).body.len(), 64 << 20);
    let buffered = read_bytes() - read_before - (64 << 20);
    assert!((0..24 << 20).contains(&buffered), "the agent is {buffered} bytes ahead");
    // The allocator keeps freed memory for a while, so this limit only catches leaks.
    let growth = memory_kib() - memory_before;
    assert!(growth < 64 << 10, "the master grew by {growth} KiB");

    assert_eq!(ops.curl(SESSION, &["-XDELETE"]).status, 204);
    assert!(!output_of(stalled).expect("curl should exit").status.success());
}

#[test]
fn agent_without_credentials_applies_its_acls_to_the_caller() {
    let keys = Keys::new();
    keys.write("bob", r#"{"principal": "bob", "secret": "hunter2"}"#);
    let master_flags = vec![keys.flag("credentials", "known"), ACLS.to_owned()];
    let agent_flags = vec![keys.flag("credential", "agent"), ACLS.to_owned()];
    let mut cluster = Cluster::prepare(Options { master_flags, agent_flags, ..Options::default() })
        .expect("the cluster should be set up");
    cluster.start_master().expect("the master should start");
    cluster.start_agent_alone().expect("the agent should start");

    let mezzo = |user, arguments: &[&str]| {
        cluster
            .mezzo(&[&[&*keys.flag("credential", user)], arguments].concat())
            .expect("mezzo should run")
    };
    assert_eq!(succeeded(&mezzo("ops", &["run", "--name=task", "--", "echo", "secret"])), "secret");
    let refused = mezzo("bob", &["logs", "task"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("access_sandboxes"), "{refused:?}");
}
