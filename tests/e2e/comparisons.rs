//! Runs real servers on Mezzo and on Podman, and compares their behavior.
//!
//! The images are built from Debian's packages by the recipes in `comparisons/images`, and are
//! cached in the target directory. Each test also states the expected result, so that it cannot
//! pass because both engines fail.

pub(crate) mod engine;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use mezzo_tests_harness::http_get;

use self::engine::compare;

#[test]
fn nginx_logs_to_its_streams_and_stops_gracefully() {
    let result = compare("nginx", |engine| {
        let server = engine.start(&[]);
        let page = engine.wait(|| http_get(&engine.address(), "/").ok());
        let logged = engine.stop(
            server,
            &["\"GET / HTTP/1.1\" 200", "(SIGQUIT) received", "gracefully shutting down"],
        );
        (page, logged)
    });
    assert_eq!(result, ("welcome\n".to_owned(), vec![1, 1, 1]));
}

#[test]
fn postgres_stops_cleanly_and_keeps_its_data() {
    let result = compare("postgres", |engine| {
        let url = format!("postgres://postgres@{}", engine.address());
        ["create table t as select 42", "table t"].map(|query| {
            let server = engine.start(&["volume=data:/var/lib/postgresql/data"]);
            engine.run(&[], &["sh", "-c", "until pg_isready -d $0; do sleep 0.1; done", &url]);
            let answer = engine.run(&[], &["psql", "-Atc", query, &url]);
            let messages = ["fast shutdown request", "system is shut down", "automatic recovery"];
            (answer, engine.stop(server, &messages))
        })
    });
    assert_eq!(result, ["SELECT 1", "42"].map(|answer| (answer.to_owned(), vec![1, 1, 0])));
}

#[test]
fn redis_saves_its_data_without_cap_kill() {
    let increment = |address: String| {
        let mut stream = TcpStream::connect(address).ok()?;
        stream.write_all(b"INCR starts\r\n").ok()?;
        BufReader::new(stream).lines().next()?.ok()?.strip_prefix(':')?.parse::<u32>().ok()
    };

    let result = compare("redis", |engine| {
        [(); 2].map(|()| {
            let server = engine.start(&["volume=data:/data", "cap-drop=KILL"]);
            let starts = engine.wait(|| increment(engine.address()));
            (starts, engine.stop(server, &["DB saved on disk"]))
        })
    });
    assert_eq!(result, [(1, vec![1]), (2, vec![1])]);
}

#[test]
fn node_stops_its_worker_itself() {
    let result = compare("node", |engine| {
        let server = engine.start(&[]);
        let page = engine.wait(|| http_get(&engine.address(), "/").ok());
        (page, engine.stop(server, &["worker ended with 0"]))
    });
    assert_eq!(result, ("1000 /home/node /home/node".to_owned(), vec![1]));
}

#[test]
fn node_as_process_one_fits_its_heap_to_the_memory_limit() {
    let script =
        "[process.pid, process.constrainedMemory(), v8.getHeapStatistics().heap_size_limit].join()";
    let result = compare("node", |engine| engine.run(&["init=false"], &["node", "-p", script]));
    assert!(result.starts_with("1,314572800,"), "{result}");
}

#[test]
fn java_finds_its_limits() {
    let script = "java -XshowSettings:system -version 2>&1 | grep -E 'CPU (Count|Quota)|Memory Limit' | xargs";
    let result = compare("java", |engine| engine.run(&[], &["sh", "-c", script]));
    assert_eq!(result, "Effective CPU Count: 1 CPU Quota: 100000us Memory Limit: 300.00M");
}
