//! Health checks of a task while another task uses up the process limit that all tasks share.

use super::checks::check;
use super::*;

/// Python attack that starts threads until the kernel refuses, and then takes every process id that
/// becomes free.
const ATTACK: &str = "
import threading, time
threading.stack_size(65536)
while True:
    try: threading.Thread(target=time.sleep, args=(1000,)).start()
    except RuntimeError: open('full', 'w').close(); time.sleep(0.01)
";

/// Python HTTP server that needs a thread for each request.
const SERVER: &str = r"
import os, socketserver
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while self.rfile.readline().strip(): pass
        self.wfile.write(b'HTTP/1.1 200 OK\r\n\r\n')
server = socketserver.ThreadingTCPServer(('127.0.0.1', 0), Handler)
print(server.server_address[1], flush=True)
server.serve_forever()
";

/// Python health check whose fork fails while another task uses up the process ids. It exits with 1
/// only after the ids are free again.
const SLOW_CHECK: &str = "
import os, time
def step(done, awaited):
    open(done, 'w').close()
    while not os.path.exists(awaited): time.sleep(0.01)
step('ready', 'attacked')
try: os.fork()
except OSError: step('refused', 'over'); os._exit(1)
";

fn python(program: &str) -> String {
    format!("exec python3 -c \"{program}\"")
}

impl Fixture {
    /// Sets `pids.max` of a cgroup, given relative to the root cgroup.
    fn limit_processes(&self, cgroup: &str, limit: &str) {
        let mut files =
            hierarchies().map(|dir| dir.join(&*self.root).join(cgroup).join("pids.max"));
        fs::write(files.find(|file| file.exists()).expect("pids.max"), limit).expect("limit");
    }

    async fn wait_for_file(&self, id: &str, name: &str) {
        self.wait_until(name, |f| f.sandbox(id).join(name).exists()).await;
    }

    async fn use_up_processes(&mut self) {
        self.limit_processes("", "64");
        self.containers.launch(spec("attacker", &python(ATTACK)));
        self.expect_started().await;
        self.wait_for_file("attacker", "full").await;
    }

    async fn remove_task(&mut self, id: &str) {
        self.containers.destroy(&id.into());
        self.expect_exited().await;
        self.expect_destroyed(id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_is_unavailable_while_another_task_holds_all_process_ids() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("victim", &python(SERVER)));
    f.expect_started().await;
    f.wait_until("the port", |f| f.output("victim", "stdout").ends_with('\n')).await;

    let port = f.output("victim", "stdout").trim().parse().expect("a port");
    let http = || Check {
        probe: Probe::Http {
            https: false,
            ipv6: false,
            port,
            path: "/".to_owned(),
            follows_redirects: true,
        },
        ..check("", Some(WAIT_TIMEOUT))
    };
    f.use_up_processes().await;

    assert!(f.containers.check(&"victim".into(), http()));
    let outcome = f.expect_checked("victim").await;
    assert!(matches!(outcome, CheckOutcome::Unavailable(_)), "{outcome:?}");
    let outcome = f.check("victim", "true | true").await;
    assert!(matches!(outcome, CheckOutcome::Unavailable(_)), "{outcome:?}");

    // If the task has also reached its own process limit, the check is `Failed` instead of
    // `Unavailable`.
    f.limit_processes("victim", "1");
    assert!(f.containers.check(&"victim".into(), http()));
    let outcome = f.expect_checked("victim").await;
    assert!(matches!(outcome, CheckOutcome::Failed(_)), "{outcome:?}");

    f.remove_task("attacker").await;
    f.remove_task("victim").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_is_unavailable_if_process_ids_ran_out_briefly() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("victim", "exec sleep 1000"));
    f.expect_started().await;
    assert!(f.containers.check(&"victim".into(), check(&python(SLOW_CHECK), None)));
    f.wait_for_file("victim", "ready").await;
    f.use_up_processes().await;
    fs::write(f.sandbox("victim").join("attacked"), "").expect("file");
    f.wait_for_file("victim", "refused").await;
    f.remove_task("attacker").await;
    fs::write(f.sandbox("victim").join("over"), "").expect("file");

    let outcome = f.expect_checked("victim").await;
    assert!(matches!(outcome, CheckOutcome::Unavailable(_)), "{outcome:?}");
    assert_eq!(f.check("victim", "exit 1").await, CheckOutcome::Exited(1));
    f.remove_task("victim").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_fails_if_process_ids_ran_out_before_task_started() {
    let mut f = Fixture::new().await;
    f.use_up_processes().await;
    // Run a check, so that the launcher also fails to fork and the agent sees that the shared limit
    // was reached. Older kernels count the attacker's refused forks only in the attacker's cgroup.
    f.check("attacker", "true").await;
    f.remove_task("attacker").await;

    f.containers.launch(spec("later", "exec sleep 1000"));
    f.expect_started().await;
    assert_eq!(f.check("later", "exit 1").await, CheckOutcome::Exited(1));
    f.remove_task("later").await;
    f.finish().await;
}
