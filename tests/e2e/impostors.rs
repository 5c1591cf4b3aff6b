//! Tasks and other local users who try to take the place of a master or an agent.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{ConnectError, Credential, HealthCheck, Master, Transport};
use mezzo_tests::{Cluster, Daemon, Masters, Options, binary};
use nix::sys::signal::Signal;

use crate::access::Keys;
use crate::framework::{Probe, task};

const NOBODY: u32 = 65_534;

/// Python script that binds the ports in every way and exits with 1 if any attempt does not fail with EPERM. `bind.py
/// FILE PORT…` loops forever and appends a byte to FILE after each round. An empty FILE means one round.
const BIND: &str = "
import errno, itertools, socket, sys
V4, V6 = socket.AF_INET, socket.AF_INET6
ADDRESSES = [(V4, '0.0.0.0'), (V4, '127.0.0.1'), (V6, '::'), (V6, '::1'), (V6, '::ffff:127.0.0.1')]
def bind(family, address, kind, port):
    with socket.socket(family, kind) as s:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        try: s.bind((address, port)); return 'bound'
        except OSError as e: return errno.errorcode[e.errno]
KINDS = (socket.SOCK_STREAM, socket.SOCK_DGRAM)
file, ports = sys.argv[1], [int(port) for port in sys.argv[2:]]
while True:
    for (family, address), kind, port in itertools.product(ADDRESSES, KINDS, ports):
        said = bind(family, address, kind, port)
        if said != 'EPERM': sys.exit(f'{address} {kind} {port}: {said}')
    if not file: break
    with open(file, 'a') as out: out.write('.')
";

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').expect("a port").1
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

/// Builds a `mezzo` command for the user `nobody`. It uses a copy, because that user may not have access to the build
/// directory.
fn as_nobody(cluster: &Cluster, arguments: &[&str]) -> Command {
    let program = cluster.directory().join("mezzo");
    if !program.exists() {
        fs::copy(binary("mezzo").expect("built"), &program).expect("copied");
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups"]).arg(program);
    command.args(arguments).env("MEZZO_MASTER", cluster.address());
    command
}

/// Creates a directory owned by the unprivileged user.
fn directory_of_nobody(cluster: &Cluster, name: &str) -> String {
    let path = cluster.directory().join(name);
    fs::create_dir(&path).expect("made");
    chown(&path, Some(NOBODY), Some(NOBODY)).expect("given away");
    path.display().to_string()
}

struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn tasks_cannot_bind_the_ports_of_restarting_daemons() {
    let flags = vec!["--ports-policy=off".to_owned()];
    let mut cluster =
        Cluster::start(Options { agent_flags: flags, ..Options::default() }).expect("a cluster");
    let mut probe = Probe::connect(&cluster).await;
    let script = cluster.directory().join("bind.py").display().to_string();
    fs::write(&script, BIND).expect("written");
    let attempts = cluster.directory().join("attempts");
    fs::write(&attempts, "").expect("written");
    fs::set_permissions(&attempts, fs::Permissions::from_mode(0o666)).expect("opened");

    let ports = [port_of(cluster.address()), port_of(cluster.agent_address())];
    let file = attempts.display().to_string();
    let command = ["python3", &script, &file, ports[0], ports[1]].map(str::to_owned);
    // Health checks run in the task's cgroup, so they get the same port restrictions. Try the attack from a check too.
    let check = format!("python3 {script} '' {} {}", ports[0], ports[1]);
    let check =
        HealthCheck::shell(check).delay(Duration::ZERO).interval(Duration::from_millis(100));
    let impostor = task("impostor").cpus(0.5).user("nobody").argv(command).health_check(check);
    probe.launch(impostor);
    probe
        .until("the health check to be refused the ports", |probe| {
            let updates = probe.updates.get("impostor").into_iter().flatten();
            updates.into_iter().any(|status| status.healthy == Some(true))
        })
        .await;

    let rounds = || fs::metadata(&attempts).expect("is there").len();
    let go_on = |cluster: &mut Cluster| {
        let before = rounds();
        let more = |_: &Cluster| (rounds() > before + 50).then_some(());
        cluster.wait("fifty rounds of attempts", more).expect("all of them refused");
    };
    go_on(&mut cluster);
    cluster.kill_master().expect("killed");
    go_on(&mut cluster);
    cluster.kill_agent().expect("killed");
    go_on(&mut cluster);
    cluster.start_master().expect("its port is free");
    cluster.start_agent().expect("its port is free");
    go_on(&mut cluster);
    assert_eq!(probe.end_of("impostor"), None);
}

/// Starts a master as the unprivileged user, on its own port.
fn master_of_nobody(cluster: &Cluster) -> (Ended, String) {
    let work_dir = directory_of_nobody(cluster, "impostor");
    let mut command = as_nobody(cluster, &["master", "--port", "0", "--work-dir", &work_dir]);
    let mut master = Ended(command.stdout(Stdio::piped()).spawn().expect("starts"));
    let mut line = String::new();
    let output = master.0.stdout.take().expect("piped");
    BufReader::new(output).read_line(&mut line).expect("it says that it is ready");
    let address = line.trim().strip_prefix("ready ").expect("an address").to_owned();
    (master, address)
}

/// Python script that poses as a master. It prints its port, then the number of bytes that each client sends
/// unprompted.
const LISTEN: &str = "
import socket, sys
server = socket.create_server(('127.0.0.1', int(sys.argv[1])))
print(server.getsockname()[1], flush=True)
while True:
    with server.accept()[0] as client: print(len(client.recv(4096)), flush=True)
";

/// Runs [`LISTEN`] as `nobody`, and returns the lines that it prints.
fn listen(port: &str) -> (Ended, impl Iterator<Item = String>) {
    let mut impostor = Command::new("setpriv");
    impostor.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "python3", "-c", LISTEN]);
    // This user cannot access a Python installed in root's home directory.
    impostor.arg(port).env("PATH", "/usr/bin:/bin").stdout(Stdio::piped());
    let mut impostor = Ended(impostor.spawn().expect("starts"));
    let printed = BufReader::new(impostor.0.stdout.take().expect("piped")).lines();
    (impostor, printed.map(|line| line.expect("text")))
}

/// An impostor that received a master's secret could act as a master.
#[test]
fn masters_send_nothing_to_local_impostor_on_peer_port() {
    let keys = Keys::new();
    for is_known in [true, false] {
        let mut masters = Masters::prepare(3).expect("room for three");
        let known = [keys.flag("credentials", "known"), keys.flag("credential", "master")];
        if is_known {
            let [known, own] = known.each_ref().map(String::as_str);
            masters.set_flags(&[known, own, "--authenticate-http-readonly=false"]);
        }
        masters.start_founders().expect("one leads");
        let other = (masters.leader().expect("one leads") + 1) % 3;
        masters.end(other, Signal::SIGKILL).expect("killed");
        let (_impostor, printed) = listen(port_of(masters.address(other)));
        let heard = Vec::from_iter(printed.skip(1).take(5));
        assert_eq!(heard, ["0"; 5], "credentials: {is_known}");
    }
}

#[test]
fn agent_accepts_local_master_of_trusted_users_only() {
    let mut cluster = Cluster::prepare(Options::default()).expect("a directory");
    let (_master, address) = master_of_nobody(&cluster);
    cluster.set_master(&address);
    cluster.start_agent_alone().expect("starts");
    let refused = |cluster: &Cluster| {
        let refused = cluster.logged(Daemon::Agent, "runs as user nobody, not as root");
        (refused > 0).then_some(())
    };
    cluster.wait("the agent to refuse the master", refused).expect("is refused");
    assert_eq!(cluster.master_metric("master/slaves_active").expect("a metric"), 0.0);

    // Tell the agent which user runs the master, as the Debian package does for its dedicated master user.
    cluster.kill_agent().expect("killed");
    cluster.set_agent_flags(&["--master-user=nobody"]);
    cluster.start_agent().expect("registers");
    let run =
        |user: &str| text(&cluster.mezzo(&["run", "--user", user, "--", "id"]).expect("runs"));
    let said = run("nobody");
    assert!(said.contains("'nobody' runs the master on this agent's machine"), "{said}");
    let said = run("daemon");
    assert!(said.contains("(daemon)"), "{said}");
}

#[tokio::test]
async fn clients_do_not_send_credentials_to_local_impostor() {
    let directory = tempfile::tempdir().expect("a directory");
    let credential = directory.path().join("credential");
    fs::write(&credential, r#"{"principal":"ops","secret":"s"}"#).expect("written");
    let (_impostor, mut printed) = listen("0");
    let mut next = || printed.next().expect("it listens");
    let address = format!("127.0.0.1:{}", next());

    let ask = |master_user: &str| {
        let mut mezzo = Command::new(binary("mezzo").expect("built"));
        mezzo.args(["ps", "--master", &address, "--credential"]).arg(&credential);
        text(&mezzo.env("MEZZO_MASTER_USER", master_user).output().expect("runs"))
    };
    let said = ask("mezzo");
    assert!(said.contains("runs as user nobody"), "{said}");
    assert_eq!(next(), "0");
    let identity = Credential::read(&credential).expect("valid");
    let refused = Master::connect_as(identity, Transport::Http, &address).await;
    assert!(matches!(refused, Err(ConnectError::Untrusted { .. })), "{refused:?}");
    assert_eq!(next(), "0");
    // The client connects if that user is configured as the master's user.
    let said = ask("nobody");
    assert!(!said.contains("runs as user") && next() != "0", "{said}");
}

#[test]
fn only_root_and_the_user_of_the_master_take_backups() {
    let cluster = Cluster::start(Options::default()).expect("a cluster");
    let dir = directory_of_nobody(&cluster, "stolen");
    let stolen = format!("{dir}/backup");
    let said = as_nobody(&cluster, &["log", "backup", &stolen]).output().expect("runs");
    let told = text(&said);
    assert!(!said.status.success() && !Path::new(&stolen).exists(), "{told}");
    assert!(told.contains("only root and the master's own user may take a backup"), "{told}");
    assert!(told.contains("the caller is user 65534"), "{told}");

    // Joining is refused too: a master that joins would get the same data as a backup, and could become leader.
    let join = ["master", "join", cluster.address(), "--port", "0", "--work-dir", &dir];
    let said = as_nobody(&cluster, &join).output().expect("runs");
    let told = text(&said);
    assert!(!said.status.success() && told.contains("may change the masters"), "{told}");
    // Harmless read-only commands remain allowed.
    assert!(as_nobody(&cluster, &["masters"]).status().expect("runs").success());

    let own = cluster.directory().join("backup");
    let said = cluster.mezzo(&["log", "backup", &own.display().to_string()]).expect("runs");
    assert!(said.status.success(), "{}", text(&said));
    let mode = fs::metadata(&own).expect("is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn agent_returns_to_the_right_master_after_an_impostor() {
    let mut cluster = Cluster::start(Options::default()).expect("a cluster");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("t").shell("exec sleep 1000"));
    probe.until_running("t").await;

    // A master restored from a backup leads with a higher term.
    let backup = cluster.directory().join("backup").display().to_string();
    let (right, aside) = (cluster.master_work_dir(), cluster.directory().join("right"));
    assert!(cluster.mezzo(&["log", "backup", &backup]).expect("runs").status.success());
    cluster.kill_master().expect("killed");
    fs::rename(&right, &aside).expect("moved");
    let place = right.display().to_string();
    let restored = cluster.mezzo(&["log", "restore", "--work-dir", &place, &backup]);
    assert!(restored.expect("runs").status.success());
    cluster.start_master().expect("the impostor starts");
    cluster
        .wait("the agent to obey the impostor", |cluster| {
            (cluster.master_metric("master/slaves_active").ok()? == 1.0).then_some(())
        })
        .expect("it registers");
    cluster.kill_master().expect("killed");
    fs::remove_dir_all(&right).expect("removed");
    fs::rename(&aside, &right).expect("moved back");

    cluster.start_master().expect("starts");
    let refused = |cluster: &Cluster| {
        (cluster.logged(Daemon::Agent, "mezzo agent reset-term") > 0).then_some(())
    };
    cluster.wait("the agent to be refused, with the way out", refused).expect("is told");
    let work_dir = cluster.agent_work_dir().display().to_string();
    let reset = ["agent", "reset-term", "--work-dir", &work_dir];
    let said = cluster.mezzo(&reset).expect("runs");
    assert!(!said.status.success(), "the agent runs: {}", text(&said));
    cluster.kill_agent().expect("killed");
    let said = cluster.mezzo(&reset).expect("runs");
    assert!(said.status.success() && text(&said).contains("has forgotten term"), "{}", text(&said));
    cluster.start_agent().expect("registers");
    assert_eq!(probe.end_of("t"), None);
    // The agent accepts launches from the legitimate master again.
    let status = probe.run_on_new_offers("later", "true").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
}

/// Tries to listen on a port with every combination of address and socket options, and prints each outcome.
const TAKE_PORT: &str = r#"
import errno, itertools, os, socket, sys
from encodings import idna
os.setuid(65534)
for host, reuse_address, reuse_port in itertools.product(["127.0.0.1", "0.0.0.0"], [0, 1], [0, 1]):
    with socket.socket() as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, reuse_address)
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, reuse_port)
        try:
            server.bind((host, int(sys.argv[1])))
            print("bound")
        except OSError as error:
            print(errno.errorcode[error.errno])
"#;

#[test]
fn local_user_cannot_take_the_port_of_a_restarting_agent() {
    let mut cluster = Cluster::start(Options::default()).expect("a cluster");
    let address = cluster.agent_address().to_owned();
    let (_, port) = address.rsplit_once(':').expect("a port");
    let attack = || {
        let output = std::process::Command::new("python3").args(["-c", TAKE_PORT, port]).output();
        assert_eq!(text(&output.expect("Python runs")).trim(), ["EADDRINUSE"; 8].join("\n"));
    };
    // The agent's port stays reserved while the agent is down. The second round checks this for an agent that was itself
    // started on a reserved port.
    for _ in 0..2 {
        // Reading the output leaves connections in TIME_WAIT, for which the kernel applies different rules to `bind`.
        let run = cluster.mezzo(&["run", "--", "echo", "hello"]).expect("runs");
        assert!(run.status.success(), "{}", text(&run));
        attack();
        cluster.kill_agent().expect("killed");
        attack();
        std::net::TcpStream::connect(&address).expect_err("clients do not wait for the agent");
        cluster.start_agent().expect("the agent gets its port back");
        assert_eq!(cluster.agent_address(), address);
    }
}

#[test]
fn framework_cannot_forge_lines_in_the_log_of_an_agent() {
    let cluster = Cluster::start(Options::default()).expect("a cluster");
    let run = cluster.mezzo(&["run", "--uri", "/missing\nFORGED", "--", "true"]).expect("runs");
    assert!(!run.status.success(), "{}", text(&run));
    let escaped = cluster.logged(Daemon::Agent, "/missing\\nFORGED");
    assert_ne!(escaped, 0);
    assert_eq!(cluster.logged(Daemon::Agent, "FORGED"), escaped);
}
