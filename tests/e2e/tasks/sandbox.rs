//! Sandboxes: log rotation, file access over HTTP and the CLI, and garbage collection.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options, assert_becomes, output_of};
use nix::sys::signal::Signal;

use crate::clients::everyday::mezzo;
use crate::framework::{Probe, task};

fn options(agent_flags: &[&str]) -> Options {
    let agent_flags = agent_flags.iter().map(|flag| (*flag).to_owned()).collect();
    Options { agent_flags, ..Options::default() }
}

/// Agent flags that remove the sandboxes of ended tasks immediately.
const IMMEDIATE_GC: [&str; 4] = ["--gc-delay", "1ms", "--disk-watch-interval", "100ms"];

/// Returns the sandboxes of a task under all agent ids.
pub(crate) fn sandboxes(cluster: &Cluster, task: &str) -> Vec<PathBuf> {
    let children = |path: PathBuf| {
        std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    children(cluster.agent_work_dir().join("slaves"))
        .flat_map(|agent| children(agent.join("frameworks")))
        .flat_map(|framework| children(framework.join("executors").join(task).join("runs")))
        .filter(|path| !path.ends_with("latest"))
        .collect()
}

fn request(cluster: &Cluster, method: &str, path: &str, body: &str) -> (u16, Vec<u8>) {
    let address = cluster.agent_address();
    let mut stream = TcpStream::connect(address).expect("connect should succeed");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("the timeout should be set");
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("the request should be sent");

    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the stream should be read to its end");
    let head_end = response
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .expect("the response should have a header");
    let head = String::from_utf8_lossy(&response[..head_end]).into_owned();
    let code = head
        .split(' ')
        .nth(1)
        .expect("the response should have a status code")
        .parse()
        .expect("the text should be a number");
    (code, response[head_end + 4..].to_vec())
}

fn get(cluster: &Cluster, path: &str) -> (u16, String) {
    let (code, body) = request(cluster, "GET", path, "");
    (code, String::from_utf8_lossy(&body).into_owned())
}

fn metric(cluster: &Cluster, name: &str) -> f64 {
    let (_, body) = get(cluster, "/metrics/snapshot");
    let metrics: serde_json::Value = serde_json::from_str(&body).expect("the JSON should parse");
    metrics[name].as_f64().unwrap_or_else(|| panic!("no {name}"))
}

/// A task writes numbered lines while its output is rotated. The files, `mezzo logs -f` and a later
/// `mezzo logs` must each have every line once, in order.
#[tokio::test]
async fn rotation_does_not_lose_or_duplicate_lines() {
    let flags = ["--task-log-max-size", "256KB", "--task-log-files", "100"];
    let mut cluster = Cluster::start(options(&flags)).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let go_file = cluster.directory().join("go");
    let script = format!(
        "while [ ! -e {} ]; do sleep 0.02; done; i=0; while [ $i -lt 60 ]; do \
         seq -f 'line %.0f' $((i*20000+1)) $(((i+1)*20000)); i=$((i+1)); sleep 0.1; done",
        go_file.display()
    );
    probe.launch(task("writer").shell(&script));
    probe.until_running("writer").await;

    let follower =
        cluster.mezzo_in_background(&["logs", "-f", "writer"]).expect("mezzo should start");
    let follower = tokio::task::spawn_blocking(move || output_of(follower));
    std::fs::write(&go_file, "").expect("the write should succeed");
    let status = probe.until_ended("writer").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let expected: Vec<u8> =
        (1..=1_200_000).flat_map(|number| format!("line {number}\n").into_bytes()).collect();
    let sandbox = sandboxes(&cluster, "writer").pop().expect("a sandbox should exist");

    // Poll until the files are complete. On a slow disk, log rotation may still be creating and
    // renaming them.
    let complete = |_: &Cluster| {
        let read_rotated = |number| std::fs::read(sandbox.join(format!("stdout.{number}")));
        let mut contents = Vec::from_iter((1..).map_while(|number| read_rotated(number).ok()));
        let rotated_files = contents.len();
        contents.reverse();
        contents.push(std::fs::read(sandbox.join("stdout")).ok()?);
        (contents.concat() == expected).then_some(rotated_files)
    };
    let rotated_files = cluster
        .wait("the files to have every line once", complete)
        .expect("the wait should succeed");
    assert!(rotated_files >= 10, "expected at least 10 log files, found {rotated_files}");

    let follower_output =
        follower.await.expect("the log follower should not panic").expect("mezzo logs should exit");
    let stderr = String::from_utf8_lossy(&follower_output.stderr).into_owned();
    assert!(
        follower_output.stdout == expected,
        "`mezzo logs -f` printed wrong output, {} bytes: {stderr}",
        follower_output.stdout.len()
    );

    let later = cluster.mezzo(&["logs", "writer"]).expect("mezzo should run");
    assert!(later.stdout == expected, "{}", String::from_utf8_lossy(&later.stderr));
    let tail = cluster.mezzo(&["logs", "--tail", "5", "writer"]).expect("mezzo should run");
    let lines = Vec::from_iter(expected.split_inclusive(|byte| *byte == b'\n'));
    assert_eq!(tail.stdout, lines[lines.len() - 5..].concat());
}

#[tokio::test]
async fn output_is_bounded_and_follower_survives_agent_restart() {
    let flags = ["--task-log-max-size", "64KB", "--task-log-files", "2"];
    let mut cluster = Cluster::start(options(&flags)).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let go_file = cluster.directory().join("go");
    // Before each write, the task waits for a file that the test creates once `mezzo logs -f` has
    // caught up. Log rotation therefore only deletes output that was already read.
    let script = format!(
        "for i in 1 2 3 4 5; do while [ ! -e {go}.$i ]; do sleep 0.02; done; \
         head -c 60000 /dev/zero | tr '\\0' a; done; \
         while [ ! -e {go} ]; do sleep 0.02; done; echo end",
        go = go_file.display()
    );
    probe.launch(task("chatty").shell(&script));
    probe.until_running("chatty").await;

    let mut follower =
        cluster.mezzo_in_background(&["logs", "-f", "chatty"]).expect("mezzo should start");
    let mut output = follower.stdout.take().expect("the output should be piped");
    let mut received = vec![0; 300_000];
    for (i, chunk) in received.chunks_mut(60_000).enumerate() {
        std::fs::write(format!("{}.{}", go_file.display(), i + 1), "")
            .expect("the write should succeed");
        output.read_exact(chunk).expect("the task's output should arrive");
    }

    let sandbox = sandboxes(&cluster, "chatty").pop().expect("a sandbox should exist");
    let rotated = |_: &Cluster| sandbox.join("stdout.2").exists().then_some(());
    cluster.wait("two rotations", rotated).expect("the wait should succeed");
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should restart");

    std::fs::write(&go_file, "").expect("the write should succeed");
    probe.until_ended("chatty").await;
    output.read_to_end(&mut received).expect("the stream should be read to its end");
    let follower_output = output_of(follower).expect("the process should exit");
    let stderr = String::from_utf8_lossy(&follower_output.stderr).into_owned();
    let mut expected = vec![b'a'; 300_000];
    expected.extend(b"end\n");
    assert!(received == expected, "{} bytes: {stderr}", received.len());

    // A rotation removes the oldest file last.
    assert_becomes("the existence of stdout.3", false, || sandbox.join("stdout.3").exists());
    let size =
        |name: &str| std::fs::metadata(sandbox.join(name)).map_or(0, |metadata| metadata.len());
    assert!(size("stdout.1") <= 64 << 10 && size("stdout.2") <= 64 << 10);
}

#[tokio::test]
async fn gc_removes_only_sandboxes_of_ended_tasks() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("stays").shell("echo here; sleep 1000"));
    probe.until_running("stays").await;

    for name in ["one", "two"] {
        probe.run(task(name).shell("mkdir -p deep/er; ln -s / root; echo out")).await;
        assert_eq!(
            sandboxes(&cluster, name).len(),
            1,
            "the sandbox should be kept until the GC delay has passed"
        );
    }

    // Poll, because the agent schedules a sandbox for removal only after it has sent the task's
    // terminal update.
    let scheduled =
        |cluster: &Cluster| (metric(cluster, "gc/path_removals_pending") >= 2.0).then_some(());
    cluster
        .wait("both sandboxes to be scheduled for removal", scheduled)
        .expect("the wait should succeed");
    let max_age_secs = metric(&cluster, "slave/executor_directory_max_allowed_age_secs");
    assert!(max_age_secs > 0.0 && max_age_secs < 0.9 * 604_800.0 + 1.0, "{max_age_secs}");

    // A restarted agent rediscovers the sandboxes and knows which are still in use.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&IMMEDIATE_GC);
    cluster.start_agent().expect("the agent should restart");
    for name in ["one", "two"] {
        cluster
            .wait("the sandbox to be removed", |cluster| {
                sandboxes(cluster, name).is_empty().then_some(())
            })
            .expect("the wait should succeed");
    }

    // Retry: a launch on an offer from before the restart never runs.
    let mut state = TaskState::TaskLost;
    for attempt in 0..10 {
        let name = format!("three-{attempt}");
        state = probe.run(task(&name).shell("echo out")).await.state();
        let gone = |cluster: &Cluster| sandboxes(cluster, &name).is_empty().then_some(());
        cluster.wait("the sandbox to be removed", gone).expect("the wait should succeed");
        if state == TaskState::TaskFinished {
            break;
        }
    }
    assert_eq!(state, TaskState::TaskFinished);

    cluster
        .wait("the removals to be counted in the metrics", |cluster| {
            (metric(cluster, "gc/path_removals_succeeded") >= 3.0).then_some(())
        })
        .expect("the wait should succeed");
    assert_eq!(metric(&cluster, "gc/path_removals_failed"), 0.0);
    assert_eq!(sandboxes(&cluster, "stays").len(), 1);
    let logs = cluster.mezzo(&["logs", "stays"]).expect("mezzo should run");
    assert_eq!(logs.stdout, b"here\n", "{}", String::from_utf8_lossy(&logs.stderr));
    assert!(Path::new("/etc").exists(), "garbage collection should not follow symlinks");
}

#[tokio::test]
async fn files_of_earlier_agent_id_are_readable_until_gc() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.run(task("old").shell("echo from before")).await;
    let sandbox = sandboxes(&cluster, "old").pop().expect("a sandbox should exist");

    cluster.end_agent(Signal::SIGUSR1).expect("the agent should exit");
    cluster.start_agent().expect("the agent should join as a new agent");

    let framework = sandbox
        .ancestors()
        .nth(4)
        .and_then(Path::file_name)
        .expect("the sandbox path should name a framework");
    for path in [
        format!("{}/stdout", sandbox.display()),
        format!("/frameworks/{}/executors/old/runs/latest/stdout", framework.to_string_lossy()),
    ] {
        let (code, body) = get(&cluster, &format!("/files/download?path={path}"));
        assert_eq!((code, body.as_str()), (200, "from before\n"), "{path}");
    }

    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&IMMEDIATE_GC);
    cluster.start_agent().expect("the agent should restart");
    let gone = |_: &Cluster| (!sandbox.ancestors().nth(6).is_some_and(Path::exists)).then_some(());
    cluster
        .wait("the files of the previous agent to be removed", gone)
        .expect("the wait should succeed");
}

#[tokio::test]
async fn files_endpoints_behave_like_mesos() {
    let cluster = Cluster::start(options(&["--jsonp"])).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let script = "seq 1 30000; mkdir sub; echo inner > 'sub/a b'; mkfifo pipe; ln -s /etc/passwd passwd; \
                  ln -s stdout same; mknod null c 1 3 || true";
    let status = probe.run(task("t").shell(script)).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let text: String = (1..=30_000).map(|number| format!("{number}\n")).collect();
    let sandbox = sandboxes(&cluster, "t").pop().expect("a sandbox should exist");
    let framework = framework_id_of(&sandbox);
    let runs = format!("/frameworks/{framework}/executors/t/runs");

    assert_browse_lists_files(&cluster, &runs, &sandbox, &text);
    assert_files_are_readable(&cluster, &runs, &text);
    let debug = get_json(&cluster, "/files/debug");
    assert_eq!(debug[format!("{runs}/latest")], sandbox.display().to_string().as_str(), "{debug}");
    assert_invalid_requests_fail(&cluster, &runs);
    assert_operator_calls_read_files(&cluster, &runs, &text);
}

fn get_json(cluster: &Cluster, path: &str) -> serde_json::Value {
    let (code, body) = get(cluster, path);
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("the JSON should parse")
}

/// Lists `sandbox` by each of its names. `runs` is the virtual path of the executor's runs, and
/// `text` is the task's output.
fn assert_browse_lists_files(cluster: &Cluster, runs: &str, sandbox: &Path, text: &str) {
    let container = sandbox
        .file_name()
        .expect("the path should have a file name")
        .to_string_lossy()
        .into_owned();

    for prefix in ["", "/slave(1)"] {
        for directory in
            [format!("{runs}/latest"), format!("{runs}/{container}"), sandbox.display().to_string()]
        {
            for suffix in ["", ".json"] {
                let listing =
                    get_json(cluster, &format!("{prefix}/files/browse{suffix}?path={directory}"));
                let entries = listing.as_array().expect("the JSON value should be an array");
                let entry_named = |name: &str| {
                    let path = format!("{directory}/{name}");
                    let found = entries.iter().find(|entry| entry["path"] == path.as_str());
                    found.unwrap_or_else(|| panic!("no {path} in {listing}")).clone()
                };

                let stdout = entry_named("stdout");
                assert_eq!(stdout["size"], text.len());
                assert_eq!(stdout["mode"], "-rw-r--r--");
                assert_eq!(
                    (stdout["uid"].as_str(), stdout["nlink"].as_u64()),
                    (Some("root"), Some(1))
                );
                assert!(stdout["mtime"].as_u64().is_some_and(|seconds| seconds > 1_600_000_000));
                assert!(
                    entry_named("sub")["mode"].as_str().is_some_and(|mode| mode.starts_with('d'))
                );
            }
        }
    }
}

fn assert_files_are_readable(cluster: &Cluster, runs: &str, text: &str) {
    let stdout = format!("{runs}/latest/stdout");
    let read = |rest: &str| get_json(cluster, &format!("/files/read?path={stdout}{rest}"));
    assert_eq!(read("&offset=-1"), serde_json::json!({"offset": text.len(), "data": ""}));
    assert_eq!(read(""), serde_json::json!({"offset": text.len(), "data": ""}));
    assert_eq!(read("&offset=2&length=4"), serde_json::json!({"offset": 2, "data": "2\n3\n"}));
    assert_eq!(read("&offset=999999999"), serde_json::json!({"offset": 999999999, "data": ""}));
    assert_eq!(
        read("&offset=0")["data"].as_str().map(str::len),
        Some(65536),
        "a read should return at most 16 pages"
    );

    let (_, script) =
        get(cluster, &format!("/files/read?path={stdout}&offset=0&length=2&jsonp=show"));
    assert!(script.starts_with("show({") && script.ends_with("});"), "{script}");

    assert_eq!(get(cluster, &format!("/files/download?path={stdout}")), (200, text.to_owned()));
    let inner = format!("/files/download?path={runs}/latest/sub/a%20b");
    assert_eq!(get(cluster, &inner), (200, "inner\n".to_owned()));
}

fn assert_invalid_requests_fail(cluster: &Cluster, runs: &str) {
    let stdout = format!("{runs}/latest/stdout");
    for (path, code, fragment) in [
        ("/files/browse".to_owned(), 400, "Expecting 'path=value' in query"),
        (format!("/files/read?path={stdout}&offset=-2"), 400, "Negative offset"),
        (format!("/files/read?path={stdout}&offset=x"), 400, "Failed to parse offset"),
        (format!("/files/read?path={runs}/latest"), 400, "a directory"),
        (format!("/files/download?path={runs}/latest/pipe"), 400, "a pipe"),
        (format!("/files/read?path={runs}/latest/passwd&offset=0"), 400, "out of the sandbox"),
        (
            format!("/files/read?path={runs}/latest/../../../../../../../../etc/passwd&offset=0"),
            400,
            "out of the sandbox",
        ),
        (format!("/files/read?path={runs}/latest/none&offset=0"), 404, "no such file or directory"),
        ("/files/browse?path=/etc".to_owned(), 404, "no such file or directory"),
        (
            format!("/files/browse?path={}", cluster.agent_work_dir().display()),
            404,
            "no such file or directory",
        ),
        ("/files/nonsense?path=/".to_owned(), 404, "no endpoint"),
    ] {
        let (actual_code, body) = get(cluster, &path);
        assert!(actual_code == code && body.contains(fragment), "{path}: {actual_code} {body}");
    }

    assert_eq!(
        request(cluster, "POST", "/files/browse", "").0,
        400,
        "a request without a path should be rejected"
    );
}

fn assert_operator_calls_read_files(cluster: &Cluster, runs: &str, text: &str) {
    let stdout = format!("{runs}/latest/stdout");
    let call = |body: String| -> (u16, serde_json::Value) {
        let (code, body) = request(cluster, "POST", "/api/v1", &body);
        (code, serde_json::from_slice(&body).unwrap_or_default())
    };

    let (code, listing) =
        call(format!(r#"{{"type":"LIST_FILES","list_files":{{"path":"{runs}/latest/sub"}}}}"#));
    assert_eq!(code, 200);
    let infos = &listing["list_files"]["file_infos"];
    assert_eq!(infos[0]["path"], format!("{runs}/latest/sub/a b").as_str(), "{listing}");

    let (code, response) = call(format!(
        r#"{{"type":"READ_FILE","read_file":{{"path":"{stdout}","offset":2,"length":4}}}}"#
    ));
    assert_eq!((code, &response["read_file"]["data"]), (200, &"MgozCg==".into()), "{response}");
    assert_eq!(response["read_file"]["size"].as_u64(), Some(text.len() as u64), "{response}");

    let (code, _) =
        call(r#"{"type":"READ_FILE","read_file":{"path":"/none","offset":0}}"#.to_owned());
    assert_eq!(code, 404);
}

fn framework_id_of(sandbox: &Path) -> String {
    let name = sandbox
        .ancestors()
        .nth(4)
        .and_then(Path::file_name)
        .expect("the sandbox path should name a framework");
    name.to_string_lossy().into_owned()
}

#[tokio::test]
async fn cli_lists_prints_and_copies_files() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.run(task("t").shell("echo out; mkdir sub; echo inner > sub/file; mkfifo pipe")).await;

    let mezzo = |arguments: &[&str]| {
        let output = cluster.mezzo(arguments).expect("mezzo should run");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };

    let (code, listing, error) = mezzo(&["fs", "t"]);
    assert_eq!(code, Some(0), "{error}");
    assert!(listing.contains("-rw-r--r--") && listing.contains("sub"), "{listing}");
    let (_, rows, _) = mezzo(&["fs", "t", "sub", "--output", "json"]);
    let rows: serde_json::Value = serde_json::from_str(&rows).expect("the JSON should parse");
    assert_eq!((&rows[0]["name"], &rows[0]["size_bytes"]), (&"file".into(), &6.into()));
    assert_eq!(mezzo(&["fs", "t", "sub/file"]).1, "inner\n");

    let directory = cluster.directory().display().to_string();
    let (code, _, stderr) = mezzo(&["cp", "t:sub/file", &directory]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains("6 bytes"), "{stderr}");
    let copied =
        std::fs::read(cluster.directory().join("file")).expect("the file should be readable");
    assert_eq!(copied, b"inner\n");
    assert_eq!(mezzo(&["cp", "t:stdout", "-"]).1, "out\n");

    for (arguments, fragment) in [
        (["fs", "t", "none"], "no such file or directory"),
        (["fs", "t", "pipe"], "a pipe"),
        (["fs", "t", "../../latest"], "must be relative to the sandbox"),
        (["cp", "t:none", &directory], "no file 'none'"),
        (["cp", "t", &directory], "TASK:PATH"),
        (["fs", "nobody", "x"], "nobody"),
    ] {
        let (code, _, error) = mezzo(&arguments);
        assert!(code == Some(1) && error.contains(fragment), "{arguments:?}: {error}");
    }
}

#[test]
fn no_mode_depends_on_umask_of_daemons() {
    let modes = |umask| {
        let options = Options { umask: Some(umask), ..Options::default() };
        let cluster = Cluster::start(options).expect("the cluster should start");
        let script = "umask > f; cat $MESOS_SANDBOX/f";
        let printed = mezzo(&cluster, &["run", "--user=nobody", "--", "sh", "-c", script]);
        assert!(printed.starts_with("0022\n"), "{umask}: {printed}");

        // Names differ between runs, so compare the modes by depth and file type.
        let mut find = Command::new("find");
        find.args([cluster.agent_work_dir(), cluster.master_work_dir()]);
        find.args(["-path", "*/.contexts/*", "-o", "-printf", "%d %M\n"]);
        let found = find.output().expect("find should run").stdout;
        BTreeSet::from_iter(String::from_utf8_lossy(&found).lines().map(str::to_owned))
    };

    let usual = modes("022");
    assert!(!usual.is_empty());
    for umask in ["000", "027"] {
        assert_eq!(modes(umask), usual, "{umask}");
    }
}
