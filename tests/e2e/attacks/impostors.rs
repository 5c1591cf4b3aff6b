//! Tasks and other local users who try to take the place of a master or an agent.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{ConnectError, Credential, HealthCheck, Master, Transport};
use mezzo_tests_harness::{Cluster, Daemon, Masters, Options, binary};
use nix::sys::signal::Signal;

use crate::framework::{Probe, task};
use crate::security::access::Keys;

const NOBODY: u32 = 65_534;

/// Python script, run as `bind.py FILE PORT…`. It tries to bind each port over TCP and UDP on
/// several addresses, and exits with 1 unless every attempt fails with EPERM. It repeats this
/// forever and appends a byte to FILE after each round. If the argument FILE is the empty string,
/// it runs only one round.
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
        result = bind(family, address, kind, port)
        if result != 'EPERM': sys.exit(f'{address} {kind} {port}: {result}')
    if not file: break
    with open(file, 'a') as out: out.write('.')
";

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').expect("the address should have a port").1
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

/// Builds a `mezzo` command for the user `nobody`. It runs a copy of the binary, because that user
/// may not have access to the build directory.
fn as_nobody(cluster: &Cluster, arguments: &[&str]) -> Command {
    let program = cluster.directory().join("mezzo");
    if !program.exists() {
        fs::copy(binary("mezzo").expect("the binary should be built"), &program)
            .expect("the binary should be copied");
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups"]).arg(program);
    command.args(arguments).env("MEZZO_MASTER", cluster.address());
    command
}

/// Creates a directory owned by the unprivileged user.
fn directory_of_nobody(cluster: &Cluster, name: &str) -> String {
    let path = cluster.directory().join(name);
    fs::create_dir(&path).expect("the directory should be created");
    chown(&path, Some(NOBODY), Some(NOBODY)).expect("chown should succeed");
    path.display().to_string()
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn tasks_cannot_bind_the_ports_of_restarting_daemons() {
    let flags = vec!["--ports-policy=off".to_owned()];
    let mut cluster = Cluster::start(Options { agent_flags: flags, ..Options::default() })
        .expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let script = cluster.directory().join("bind.py").display().to_string();
    fs::write(&script, BIND).expect("the write should succeed");
    let attempts = cluster.directory().join("attempts");
    fs::write(&attempts, "").expect("the write should succeed");
    fs::set_permissions(&attempts, fs::Permissions::from_mode(0o666))
        .expect("chmod should succeed");

    let ports = [port_of(cluster.address()), port_of(cluster.agent_address())];
    let file = attempts.display().to_string();
    let command = ["python3", &script, &file, ports[0], ports[1]].map(str::to_owned);
    // Health checks run in the task's cgroup, so they must be denied the same ports as the task.
    // Run the port-binding script as a health check too.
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

    let rounds = || fs::metadata(&attempts).expect("the path should exist").len();
    let wait_for_attempts = |cluster: &mut Cluster| {
        let before = rounds();
        let has_more_rounds = |_: &Cluster| (rounds() > before + 50).then_some(());
        cluster
            .wait("fifty rounds of bind attempts", has_more_rounds)
            .expect("every attempt should be refused");
    };
    wait_for_attempts(&mut cluster);

    cluster.kill_master().expect("the master should be killed");
    wait_for_attempts(&mut cluster);
    cluster.kill_agent().expect("the agent should be killed");
    wait_for_attempts(&mut cluster);

    cluster.start_master().expect("the master's port should be free");
    cluster.start_agent().expect("the agent's port should be free");
    wait_for_attempts(&mut cluster);
    assert_eq!(probe.terminal_status("impostor"), None);
}

/// Starts a master as the unprivileged user `nobody`, on a free port.
fn master_of_nobody(cluster: &Cluster) -> (KillOnDrop, String) {
    let work_dir = directory_of_nobody(cluster, "impostor");
    let mut command = as_nobody(cluster, &["master", "--port", "0", "--work-dir", &work_dir]);
    let mut master =
        KillOnDrop(command.stdout(Stdio::piped()).spawn().expect("the process should start"));
    let mut line = String::new();
    let output = master.0.stdout.take().expect("the output should be piped");
    BufReader::new(output).read_line(&mut line).expect("the master should print its ready line");
    let address =
        line.trim().strip_prefix("ready ").expect("the line should start with `ready`").to_owned();
    (master, address)
}

/// Python script that poses as a master. It prints its port, then the number of bytes that each
/// client sends unprompted.
const LISTEN: &str = "
import socket, sys
server = socket.create_server(('127.0.0.1', int(sys.argv[1])))
print(server.getsockname()[1], flush=True)
while True:
    with server.accept()[0] as client: print(len(client.recv(4096)), flush=True)
";

/// Runs [`LISTEN`] as `nobody`, and returns the lines that it prints.
fn listen(port: &str) -> (KillOnDrop, impl Iterator<Item = String>) {
    let mut impostor = Command::new("setpriv");
    impostor.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "python3", "-c", LISTEN]);
    // Use the system's Python, because the user `nobody` cannot run a Python installed in root's
    // home directory.
    impostor.arg(port).env("PATH", "/usr/bin:/bin").stdout(Stdio::piped());
    let mut impostor = KillOnDrop(impostor.spawn().expect("the process should start"));
    let lines =
        BufReader::new(impostor.0.stdout.take().expect("the output should be piped")).lines();
    (impostor, lines.map(|line| line.expect("the line should be readable")))
}

/// A local impostor listens on the port of a dead master. The other masters must send it nothing,
/// because it could use their credentials to act as a master.
#[test]
fn masters_send_nothing_to_local_impostor_on_peer_port() {
    let keys = Keys::new();
    for has_credentials in [true, false] {
        let mut masters = Masters::prepare(3).expect("the masters should be set up");
        let credential_flags =
            [keys.flag("credentials", "known"), keys.flag("credential", "master")];
        if has_credentials {
            let [credentials, credential] = credential_flags.each_ref().map(String::as_str);
            masters.set_flags(&[credentials, credential, "--authenticate-http-readonly=false"]);
        }
        masters.start_founders().expect("the masters should elect a leader");

        let other = (masters.leader().expect("a master should be leader") + 1) % 3;
        masters.signal_and_wait(other, Signal::SIGKILL).expect("the master should exit");
        let (_impostor, lines) = listen(port_of(masters.address(other)));
        let bytes_received = Vec::from_iter(lines.skip(1).take(5));
        assert_eq!(bytes_received, ["0"; 5], "credentials: {has_credentials}");
    }
}

#[test]
fn agent_accepts_local_master_of_trusted_users_only() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let (_master, address) = master_of_nobody(&cluster);
    cluster.set_master(&address);
    cluster.start_agent_alone().expect("the agent should start");

    let refused = |cluster: &Cluster| {
        let refusal_count =
            cluster.count_log_lines(Daemon::Agent, "runs as user nobody, not as root");
        (refusal_count > 0).then_some(())
    };
    cluster.wait("the agent to refuse the master", refused).expect("the wait should succeed");
    assert_eq!(
        cluster.master_metric("master/slaves_active").expect("the metric should exist"),
        0.0
    );

    // Tell the agent which user runs the master, as the Debian package does for its dedicated
    // master user.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&["--master-user=nobody"]);
    cluster.start_agent().expect("the agent should register");

    let run = |user: &str| {
        text(&cluster.mezzo(&["run", "--user", user, "--", "id"]).expect("mezzo should run"))
    };
    let output = run("nobody");
    assert!(output.contains("'nobody' runs the master on this agent's machine"), "{output}");
    let output = run("daemon");
    assert!(output.contains("(daemon)"), "{output}");
}

#[tokio::test]
async fn clients_do_not_send_credentials_to_local_impostor() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let credential = directory.path().join("credential");
    fs::write(&credential, r#"{"principal":"ops","secret":"s"}"#)
        .expect("the write should succeed");
    let (_impostor, mut lines) = listen("0");
    let mut next_line = || lines.next().expect("the impostor should print a line");
    let address = format!("127.0.0.1:{}", next_line());

    let run_ps = |master_user: &str| {
        let mut mezzo = Command::new(binary("mezzo").expect("the binary should be built"));
        mezzo.args(["ps", "--master", &address, "--credential"]).arg(&credential);
        text(&mezzo.env("MEZZO_MASTER_USER", master_user).output().expect("the command should run"))
    };
    let output = run_ps("mezzo");
    assert!(output.contains("runs as user nobody"), "{output}");
    assert_eq!(next_line(), "0");

    let identity = Credential::read(&credential).expect("the credential should be valid");
    let refused = Master::connect_as(identity, Transport::Http, &address).await;
    assert!(matches!(refused, Err(ConnectError::Untrusted { .. })), "{refused:?}");
    assert_eq!(next_line(), "0");

    // The fake master runs as the user `nobody`. Once the client is configured to trust that user,
    // it sends its request.
    let output = run_ps("nobody");
    assert!(!output.contains("runs as user") && next_line() != "0", "{output}");
}

#[test]
fn only_root_and_the_user_of_the_master_take_backups() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let dir = directory_of_nobody(&cluster, "stolen");
    let stolen = format!("{dir}/backup");
    let output =
        as_nobody(&cluster, &["log", "backup", &stolen]).output().expect("the command should run");
    let message = text(&output);
    assert!(!output.status.success() && !Path::new(&stolen).exists(), "{message}");
    assert!(message.contains("only root and the master's own user may take a backup"), "{message}");
    assert!(message.contains("the caller is user 65534"), "{message}");

    // Joining is refused too: a master that joins would get the same data as a backup, and could
    // become leader.
    let join = ["master", "join", cluster.address(), "--port", "0", "--work-dir", &dir];
    let output = as_nobody(&cluster, &join).output().expect("the command should run");
    let message = text(&output);
    assert!(!output.status.success() && message.contains("may change the masters"), "{message}");
    // Harmless read-only commands remain allowed.
    assert!(as_nobody(&cluster, &["masters"]).status().expect("the command should run").success());

    let backup = cluster.directory().join("backup");
    let output =
        cluster.mezzo(&["log", "backup", &backup.display().to_string()]).expect("mezzo should run");
    assert!(output.status.success(), "{}", text(&output));
    let mode = fs::metadata(&backup).expect("the path should exist").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn agent_returns_to_the_right_master_after_an_impostor() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("t").shell("exec sleep 1000"));
    probe.until_running("t").await;

    // Use a master restored from a backup as the impostor, because it leads with a higher term than
    // the real master.
    let backup = cluster.directory().join("backup").display().to_string();
    let master_dir = cluster.master_work_dir();
    let saved_dir = master_dir.with_file_name("right");
    assert!(cluster.mezzo(&["log", "backup", &backup]).expect("mezzo should run").status.success());

    cluster.kill_master().expect("the master should be killed");
    fs::rename(&master_dir, &saved_dir).expect("the rename should succeed");
    let restore_dir = master_dir.display().to_string();
    let restored = cluster.mezzo(&["log", "restore", "--work-dir", &restore_dir, &backup]);
    assert!(restored.expect("mezzo should run").status.success());

    cluster.start_master().expect("the impostor should start");
    // The impostor counts the agent as active before the agent has learnt the higher term.
    cluster
        .wait("the agent to register with the impostor", |cluster| {
            let registrations =
                cluster.count_log_lines(Daemon::Agent, "registered with the master term=");
            (registrations > 1).then_some(())
        })
        .expect("the wait should succeed");

    cluster.kill_master().expect("the master should be killed");
    fs::remove_dir_all(&master_dir).expect("the directory should be removed");
    fs::rename(&saved_dir, &master_dir).expect("the rename should succeed");

    cluster.start_master().expect("the master should start");
    let refused = |cluster: &Cluster| {
        (cluster.count_log_lines(Daemon::Agent, "mezzo agent reset-term") > 0).then_some(())
    };
    cluster
        .wait("the agent to log the refusal and suggest reset-term", refused)
        .expect("the wait should succeed");

    let work_dir = cluster.agent_work_dir().display().to_string();
    let reset = ["agent", "reset-term", "--work-dir", &work_dir];
    let output = cluster.mezzo(&reset).expect("mezzo should run");
    assert!(
        !output.status.success(),
        "the command should fail while the agent is running: {}",
        text(&output)
    );

    cluster.kill_agent().expect("the agent should be killed");
    let output = cluster.mezzo(&reset).expect("mezzo should run");
    assert!(
        output.status.success() && text(&output).contains("has forgotten term"),
        "{}",
        text(&output)
    );

    cluster.start_agent().expect("the agent should register");
    assert_eq!(probe.terminal_status("t"), None);
    // The agent accepts launches from the legitimate master again.
    let status = probe.run_on_new_offers("later", "true").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
}

/// Python script that tries to bind a port with every combination of address, `SO_REUSEADDR` and
/// `SO_REUSEPORT`. It prints each outcome.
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
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let address = cluster.agent_address().to_owned();
    let (_, port) = address.rsplit_once(':').expect("the address should have a port");
    let attack = || {
        let output = std::process::Command::new("python3").args(["-c", TAKE_PORT, port]).output();
        assert_eq!(text(&output.expect("Python should run")).trim(), ["EADDRINUSE"; 8].join("\n"));
    };

    // No other process may bind the agent's port, even while the agent is down. The second
    // iteration repeats the check for a restarted agent, which took over the port from its
    // predecessor.
    for _ in 0..2 {
        // `mezzo run` reads the task's output from the agent, which leaves connections in TIME_WAIT
        // on the agent's port. The test needs those, because the kernel applies different `bind`
        // rules to such a port.
        let run = cluster.mezzo(&["run", "--", "echo", "hello"]).expect("mezzo should run");
        assert!(run.status.success(), "{}", text(&run));
        attack();

        cluster.kill_agent().expect("the agent should be killed");
        attack();
        std::net::TcpStream::connect(&address)
            .expect_err("connections should be refused while the agent is down");

        cluster.start_agent().expect("the agent should get its port back");
        assert_eq!(cluster.agent_address(), address);
    }
}

#[test]
fn framework_cannot_forge_lines_in_the_log_of_an_agent() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = cluster
        .mezzo(&["run", "--uri", "/missing\nFORGED", "--", "true"])
        .expect("mezzo should run");
    assert!(!run.status.success(), "{}", text(&run));
    let escaped_count = cluster.count_log_lines(Daemon::Agent, "/missing\\nFORGED");
    assert_ne!(escaped_count, 0);
    assert_eq!(cluster.count_log_lines(Daemon::Agent, "FORGED"), escaped_count);
}
