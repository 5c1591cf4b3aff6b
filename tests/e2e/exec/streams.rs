//! Pipes, terminals and slow readers.

use std::io::{Read, copy, sink};
use std::process::{Command, Stdio};
use std::time::Duration;

use mezzo_tests_harness::{binary, output, output_of, scaled_timeout};

use super::{Fixture, random_bytes};
use crate::images::succeeded;
use crate::memory::heap_kib;

#[test]
fn pipes_carry_binary_data_and_their_end() {
    let fixture = Fixture::start("-i -- wc -c");
    let data = random_bytes();
    assert!(fixture.pipe(&data, &["exec", "-i", "box", "cat"]).stdout == data);
    assert_eq!(succeeded(&fixture.pipe(&data, &["attach", "-i", "box"])), data.len().to_string());
    assert_eq!(succeeded(&fixture.pipe(b"abc\n", &["run", "-i", "--", "cat"])), "abc");
    assert_eq!(succeeded(&fixture.pipe(&data, &["run", "-i", "--", "echo", "early"])), "early");
}

#[test]
fn terminal_passes_window_size_interrupts_and_binary_data() {
    let fixture = Fixture::start("-it -- sh");
    let mut python = Command::new("python3");
    python.args(["-c", include_str!("terminal.py")]).env("MEZZO_MASTER", fixture.cluster.address());
    python
        .arg(binary("mezzo").expect("mezzo should be built"))
        .arg(scaled_timeout(60).as_secs().to_string());
    succeeded(&output(&mut python).expect("Python should run"));
}

#[test]
fn output_to_slow_reader_does_not_grow_the_daemons() {
    check_slow_reader(256);
}

/// Streams `mib` MiB to a slow reader. The size must be a multiple of `PORTION_BYTES`, and must
/// exceed `GROWTH_KIB_MAX` by two portions to reveal a leak.
fn check_slow_reader(mib: u64) {
    const PORTION_BYTES: u64 = 64 << 20;
    const BUFFERED_BYTES_MAX: u64 = 24 << 20;
    // The allocator keeps freed memory for a while, so this limit only catches leaks.
    const GROWTH_KIB_MAX: u64 = 128 << 10;

    let fixture = Fixture::start("-- sleep 1000");
    let writer = format!("echo $$ > pid; exec dd if=/dev/zero bs=1M count={mib}");
    let mut client = fixture.spawn(&["exec", "box", "sh", "-c", &writer], Stdio::null());

    let written_bytes = || -> u64 {
        let counter = "sed -n 's/wchar: //p' /proc/$(cat pid)/io";
        succeeded(&fixture.pipe(b"", &["exec", "box", "sh", "-c", counter]))
            .parse()
            .expect("the kernel should count the bytes")
    };
    let cluster = &fixture.cluster;
    let client_pid = client.id().cast_signed();
    let pids = [cluster.master_pid(), cluster.agent_pid(), cluster.launcher(), Some(client_pid)];
    let memory = || pids.map(|pid| pid.and_then(heap_kib).expect("the process should run"));
    let stdout = client.stdout.as_mut().expect("stdout should be piped");
    let mut read = |bytes| {
        copy(&mut stdout.by_ref().take(bytes), &mut sink()).expect("the output should arrive")
    };

    let mut total = read(1);
    let before = memory();
    for _ in 0..(mib << 20) / PORTION_BYTES {
        // The pause makes the reader slow. Without backpressure, the output would pile up during
        // it.
        std::thread::sleep(Duration::from_millis(200));
        let buffered = written_bytes().saturating_sub(total);
        assert!(buffered < BUFFERED_BYTES_MAX, "the writer is {buffered} bytes ahead");

        let now = memory();
        let is_bounded = now.iter().zip(before).all(|(now, before)| *now < before + GROWTH_KIB_MAX);
        assert!(
            is_bounded,
            "master, agent, launcher and client grew from {before:?} to {now:?} KiB"
        );

        total += read(PORTION_BYTES);
    }

    succeeded(&output_of(client).expect("mezzo should end"));
    assert_eq!(total, mib << 20);
}

#[test]
fn input_of_a_terminal_can_end_within_a_line() {
    let fixture = Fixture::start("-- sleep 1000");
    let output = fixture.pipe(b"abc", &["exec", "-it", "box", "grep", "-q", "abc"]);
    assert!(output.status.success(), "{output:?}");
}

mod stress {
    #[test]
    fn gigabyte_to_slow_reader_does_not_grow_the_daemons() {
        super::check_slow_reader(1024);
    }
}
