//! The commands that work inside a running task: `exec`, `attach`, `run -it`, `debug`, `cp` and
//! `port-forward`.

mod commands;
mod losses;
mod streams;
mod transfers;

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};

use mezzo_tests_harness::{Cluster, Options, binary, output_of};

use crate::images::succeeded;

struct Fixture {
    cluster: Cluster,
}

impl Fixture {
    fn empty() -> Fixture {
        Fixture { cluster: Cluster::start(Options::default()).expect("the cluster should start") }
    }

    /// Also starts the task `box`. `arguments` are those of `mezzo run`, separated by spaces.
    fn start(arguments: &str) -> Fixture {
        let fixture = Fixture::empty();
        fixture.mezzo(&Vec::from_iter(format!("run --detach --name=box {arguments}").split(' ')));
        fixture
    }

    fn try_mezzo(&self, arguments: &[&str]) -> Output {
        self.cluster.mezzo(arguments).expect("mezzo should run")
    }

    /// Runs `mezzo` and returns its stdout. The command must succeed.
    #[track_caller]
    fn mezzo(&self, arguments: &[&str]) -> String {
        succeeded(&self.try_mezzo(arguments))
    }

    /// Starts `mezzo` with piped output.
    fn spawn(&self, arguments: &[&str], stdin: impl Into<Stdio>) -> Child {
        let mut command = Command::new(binary("mezzo").expect("mezzo should be built"));
        command.env("MEZZO_MASTER", self.cluster.address()).args(arguments).stdin(stdin);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("mezzo should start")
    }

    fn pipe(&self, input: &[u8], arguments: &[&str]) -> Output {
        let mut child = self.spawn(arguments, Stdio::piped());
        let mut stdin = child.stdin.take().expect("stdin should be piped");
        std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(input));
            output_of(child).expect("mezzo should end")
        })
    }
}

/// Returns more data than all buffers between client and task can hold.
fn random_bytes() -> Vec<u8> {
    let mut bytes = vec![0; 5_000_001];
    fastrand::fill(&mut bytes);
    bytes
}
