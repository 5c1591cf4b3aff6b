//! Authentication and TLS for Mezzo clients, Mesos clients, agents and masters.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use mezzo_tests_harness::{Cluster, Masters, Options, output, python};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::api::http::{JSON, SCHEDULER, request_to};

/// An executor's SUBSCRIBE call.
const EXECUTOR_SUBSCRIBE: &str = r#"{"type":"SUBSCRIBE","framework_id":{"value":"f"},"executor_id":{"value":"e"},"subscribe":{}}"#;
/// Basic authentication (RFC 7617) for `ops:open sesame` and `bob:hunter2`.
pub(crate) const OPS: (&str, &str) = ("Authorization", "Basic b3BzOm9wZW4gc2VzYW1l");
pub(crate) const BOB: (&str, &str) = ("Authorization", "Basic Ym9iOmh1bnRlcjI=");
const WRONG_PASSWORD: (&str, &str) = ("Authorization", "Basic b3BzOmh1bnRlcjI=");

/// `{"sub": "ops", "aud": "mezzo", "exp": 4102444800}`, signed by HS256 with `secret`.
pub(crate) const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJvcHMiLCJhdWQiOiJtZXp6byIsImV4cCI6NDEwMjQ0NDgwMH0.vjLmS2xb1rYqcb2smIep5BkTbasz-HQ_2jChbqDVRQY";
/// Like [`TOKEN`], without `aud`.
const FOREIGN_TOKEN: &str = "eyJhbGciOiAiSFMyNTYifQ.eyJzdWIiOiAib3BzIiwgImV4cCI6IDQxMDI0NDQ4MDB9.oc5dgzOz-KY5xTqCdqmeqSJB_1Guno2F2UVCdXPzmrY";

/// Credential files for the masters and their clients.
pub(crate) struct Keys {
    directory: TempDir,
}

impl Keys {
    pub(crate) fn new() -> Self {
        let keys =
            Self { directory: TempDir::new().expect("a temporary directory should be created") };

        // The operator's secret is hashed, as documented.
        let hash = keys.hash("open sesame");
        let credentials = serde_json::json!({ "credentials": [
            { "principal": "ops", "secret": hash },
            { "principal": "bob", "secret": "hunter2" },
            { "principal": "master", "secret": "m1" },
            { "principal": "agent", "secret": "a1" },
        ] });
        keys.write("known", &credentials.to_string());

        for (principal, secret) in
            [("ops", "open sesame"), ("master", "m1"), ("agent", "a1"), ("wrong", "a1")]
        {
            let credential = serde_json::json!({ "principal": principal, "secret": secret });
            keys.write(principal, &credential.to_string());
        }
        keys
    }

    fn hash(&self, secret: &str) -> String {
        let path = self.write("secret", &format!("{secret}\n"));
        let mut mezzo =
            Command::new(mezzo_tests_harness::binary("mezzo").expect("the binary should be built"));
        let secret = std::fs::File::open(path).expect("the file should open");
        let output =
            mezzo.arg("hash-secret").stdin(secret).output().expect("the command should run");
        let hash = String::from_utf8(output.stdout).expect("the text should be UTF-8");
        assert!(hash.starts_with("$argon2id$"), "{hash}");
        hash.trim().to_owned()
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, text).expect("the write should succeed");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600))
            .expect("chmod should succeed");
        path
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn flag(&self, flag: &str, name: &str) -> String {
        format!("--{flag}={}", self.path(name).display())
    }

    /// Starts a cluster that requires authentication, except on the read-only endpoints, which the
    /// tests poll.
    pub(crate) fn cluster(&self) -> Cluster {
        let master_flags = vec![
            self.flag("credentials", "known"),
            "--authenticate-http-readonly=false".to_owned(),
        ];
        let agent_flags = vec![self.flag("credential", "agent")];
        let options = Options { master_flags, agent_flags, ..Options::default() };
        Cluster::start(options).expect("the agent should authenticate")
    }
}

pub(crate) fn combined_output(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&text).into_owned()
}

#[test]
fn master_requires_authentication() {
    let keys = Keys::new();
    let cluster = keys.cluster();
    let weights = br#"{"type":"GET_WEIGHTS"}"#;
    let request = |method, path, headers: &[_], body| {
        let headers = [&[JSON], headers].concat();
        let response = request_to(cluster.address(), method, path, &headers, body);
        (response.code, response.header("www-authenticate").map(str::to_owned))
    };
    let realm = |name: &str| (401, Some(format!("Basic realm=\"{name}\"")));
    let ok = (200, None);

    assert_eq!(request("POST", "/api/v1", &[], weights), realm("mesos-master-readwrite"));
    assert_eq!(
        request("POST", "/api/v1", &[WRONG_PASSWORD], weights),
        realm("mesos-master-readwrite")
    );
    for credential in [OPS, BOB, OPS] {
        assert_eq!(request("POST", "/api/v1", &[credential], weights), ok, "{credential:?}");
    }

    assert_eq!(request("POST", "/api/v1/scheduler", &[], b"{}"), realm("mesos-master-scheduler"));
    assert_eq!(request("GET", "/weights", &[], b""), realm("mesos-master-readwrite"));
    assert_eq!(
        request("GET", "/state", &[], b""),
        ok,
        "read-only endpoints should not require authentication here"
    );
    assert_eq!(request("GET", "/health", &[], b""), ok);

    let refused = cluster.mezzo(&["run", "--", "true"]).expect("mezzo should run");
    assert!(
        !refused.status.success() && combined_output(&refused).contains("--credential FILE"),
        "{}",
        combined_output(&refused)
    );

    let ops = keys.flag("credential", "ops");
    let echo_output =
        cluster.mezzo(&["run", &ops, "--", "echo", "hello"]).expect("mezzo should run");
    assert_eq!(
        (echo_output.status.code(), combined_output(&echo_output).contains("hello")),
        (Some(0), true),
        "{}",
        combined_output(&echo_output)
    );

    let listed = cluster.mezzo(&["ps", "--all", &ops]).expect("mezzo should run");
    assert!(listed.status.success(), "{}", combined_output(&listed));
    assert_eq!(cluster.mezzo(&["ps"]).expect("mezzo should run").status.code(), Some(1));
}

/// Tests an attack: a principal that has learned another principal's `Mesos-Stream-Id` tries to
/// remove that principal's framework.
#[test]
fn rejects_stream_id_of_another_principal() {
    let keys = Keys::new();
    let cluster = keys.cluster();
    let post = |headers: &[(&str, &str)], call: serde_json::Value| {
        let headers = [&[JSON], headers].concat();
        request_to(cluster.address(), "POST", SCHEDULER, &headers, call.to_string().as_bytes())
    };

    let info = serde_json::json!({"user": "nobody", "name": "victim", "principal": "ops"});
    let subscribe = serde_json::json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
    let mut stream = post(&[OPS], subscribe);
    let stream_id =
        stream.header("mesos-stream-id").expect("the response should have a stream id").to_owned();
    let subscribed: serde_json::Value =
        serde_json::from_slice(&stream.record()).expect("the JSON should parse");

    let call = |caller: (&str, &str), kind: &str| {
        let framework = &subscribed["subscribed"]["framework_id"];
        let call = serde_json::json!({"type": kind, "framework_id": framework});
        let response = post(&[caller, ("Mesos-Stream-Id", stream_id.as_str())], call);
        (response.code, response.body())
    };

    let (code, message) = call(BOB, "TEARDOWN");
    assert_eq!(code, 400, "{message}");
    assert!(message.contains("another principal opened the subscription"), "{message}");
    assert_eq!(call(OPS, "SUPPRESS"), (202, String::new()), "the framework should still exist");
}

#[test]
fn pymesos_authenticates() {
    let keys = Keys::new();
    let cluster = keys.cluster();
    let script = |name: &str| {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../conformance/pymesos").join(name)
    };
    let python =
        python("pymesos-0.3.15", &script("install.sh")).expect("pymesos should be installed");

    let mut scheduler = Command::new(python);
    scheduler.arg(script("scheduler.py")).args([cluster.address(), "bob", "hunter2"]);
    let output = output(&mut scheduler).expect("Python should run");
    assert!(
        combined_output(&output).contains("all went as it should"),
        "{}",
        combined_output(&output)
    );
}

#[test]
fn agent_authenticates_operators_and_executors() {
    let keys = Keys::new();
    // Give the master the operator's credentials too. The CLI authenticates with the master to get
    // an access token for the agent.
    let master_flags = vec![
        keys.flag("credentials", "known"),
        "--authenticate-http-readonly=false".to_owned(),
        "--authenticate-http-frameworks=false".to_owned(),
    ];
    let agent_flags =
        vec![keys.flag("credential", "agent"), keys.flag("http-credentials", "known")];
    let options = Options { master_flags, agent_flags, ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");

    let request = |method, path, headers: &[_], body: &str| {
        let headers = [&[JSON], headers].concat();
        let response = request_to(cluster.agent_address(), method, path, &headers, body.as_bytes());
        (response.code, response.header("www-authenticate").map(str::to_owned))
    };
    let unauthorized = |realm: &str| (401, Some(format!("Basic realm=\"{realm}\"")));
    let health = r#"{"type":"GET_HEALTH"}"#;

    for path in ["/state", "/containers", "/flags", "/metrics/snapshot", "/files/debug"] {
        assert_eq!(request("GET", path, &[], ""), unauthorized("mesos-agent-readonly"), "{path}");
        assert_eq!(request("GET", path, &[BOB], "").0, 200, "{path}");
    }
    assert_eq!(request("POST", "/api/v1", &[], health), unauthorized("mesos-agent-readwrite"));
    assert_eq!(
        request("POST", "/api/v1", &[WRONG_PASSWORD], health),
        unauthorized("mesos-agent-readwrite")
    );
    assert_eq!(request("POST", "/api/v1", &[OPS], health), (200, None));
    assert_eq!(request("GET", "/health", &[], ""), (200, None));

    let bearer_challenge = (401, Some("Bearer realm=\"mesos-agent-executor\"".to_owned()));
    for credential in [&[][..], &[OPS], &[("Authorization", "Bearer x.y.z")]] {
        assert_eq!(
            request("POST", "/api/v1/executor", credential, EXECUTOR_SUBSCRIBE),
            bearer_challenge,
            "{credential:?}"
        );
    }

    // Executors that the agent started have valid tokens.
    crate::clients::sdk_examples::run_executor_example(&cluster, "grpc");
    crate::clients::sdk_examples::run_executor_example(&cluster, "http");

    let echo_args = ["run", &keys.flag("credential", "ops"), "--", "echo", "hello"];
    let echo_output = cluster.mezzo(&echo_args).expect("mezzo should run");
    assert!(combined_output(&echo_output).contains("hello"), "{}", combined_output(&echo_output));
}

/// Tests the example in the documentation, because users copy it.
#[test]
fn documented_acls_allow_and_deny_as_described() {
    let documentation = include_str!("../../../docs/operate/by-hand.md");
    let (_, rules) = documentation.split_once("## Rules").expect("the section should exist");
    let lines = rules.lines().skip_while(|line| !line.contains(r#""permissive": false,"#));
    let acls = format!("{{{}", Vec::from_iter(lines.take_while(|line| !line.is_empty())).concat());

    let keys = Keys::new();
    let principals = ["ops", "agent-1", "marathon", "guest"];
    let credentials =
        principals.map(|name| serde_json::json!({ "principal": name, "secret": "s" }));
    keys.write("known", &serde_json::json!({ "credentials": credentials }).to_string());
    for credential in &credentials {
        keys.write(
            credential["principal"].as_str().expect("the principal should be a string"),
            &credential.to_string(),
        );
    }

    let master_flags = vec![
        keys.flag("credentials", "known"),
        "--authenticate-http-readonly=false".to_owned(),
        format!("--acls={acls}"),
    ];
    let agent_flags = vec![keys.flag("credential", "agent-1")];
    let options = Options { master_flags, agent_flags, ..Options::default() };
    let mut cluster = Cluster::prepare(options).expect("the cluster should be set up");
    cluster.start_master().expect("the master should start");
    cluster.start_agent_alone().expect("the agent should start");

    let run = |cluster: &Cluster, principal: &str, flags: &[&str]| {
        let credential_flag = keys.flag("credential", principal);
        let command =
            [&["run", &credential_flag, "--timeout=1m"], flags, &["--", "echo", "hello"]].concat();
        let output = cluster.mezzo(&command).expect("mezzo should run");
        (output.status.success(), combined_output(&output))
    };

    let (succeeded, text) = run(&cluster, "ops", &["--user=nobody", "--role=db"]);
    assert!(succeeded && text.contains("hello"), "{text}");
    let (succeeded, text) =
        run(&cluster, "marathon", &["--detach", "--user=www-data", "--role=web/a"]);
    assert!(succeeded, "{text}");

    for (principal, flags, reason) in [
        ("marathon", ["--user=nobody", "--role=web"], "may not run_tasks"),
        ("marathon", ["--user=www-data", "--role=db"], "may not register_frameworks"),
        ("guest", ["--user=www-data", "--role=web"], "may not register_frameworks"),
    ] {
        let (succeeded, text) = run(&cluster, principal, &flags);
        assert!(!succeeded && text.contains(reason), "{principal} {flags:?}: {text}");
    }

    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&[&keys.flag("credential", "guest")]);
    cluster.start_agent_alone().expect("the agent should start");
    let refused = |cluster: &Cluster| {
        (cluster
            .count_log_lines(mezzo_tests_harness::Daemon::Agent, "'guest' may not register_agents")
            > 0)
        .then_some(())
    };
    cluster.wait("the refusal to appear in the log", refused).expect("the wait should succeed");
}

#[test]
fn rejects_agent_with_unknown_credential() {
    let keys = Keys::new();
    let mut cluster = keys.cluster();

    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&[&keys.flag("credential", "wrong")]);
    cluster.start_agent_alone().expect("the agent should start");
    let refused = |cluster: &Cluster| {
        (cluster.count_log_lines(
            mezzo_tests_harness::Daemon::Agent,
            "the principal or secret is wrong",
        ) > 0)
            .then_some(())
    };
    cluster.wait("the refusal to appear in the log", refused).expect("the wait should succeed");
}

#[test]
fn masters_authenticate_each_other() {
    let keys = Keys::new();
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let error = masters.startup_error(
        0,
        &[],
        &["--initial-cluster=a:1,b:1", &keys.flag("credentials", "known")],
    );
    let error = error.expect("the master should refuse to start");
    assert!(error.contains("must authenticate to each other"), "{error}");

    let credentials = keys.flag("credentials", "known");
    let credential = keys.flag("credential", "master");
    let flags = [credentials.as_str(), &credential, "--authenticate-http-readonly=false"];
    masters.set_flags(&flags);
    masters.start_founders().expect("the masters should elect a leader");

    let ops = keys.flag("credential", "ops");
    let set_output = masters.mezzo(&["weights", "set", "eng=2.5", &ops]).expect("mezzo should run");
    assert!(set_output.status.success(), "{}", combined_output(&set_output));

    let leader = masters.leader().expect("a master should be leader");
    masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
    masters.leader().expect("a new leader should be elected");
    let weights = masters.mezzo(&["weights", "list", &ops]).expect("mezzo should run");
    assert!(combined_output(&weights).contains("2.5"), "{}", combined_output(&weights));

    // Only masters may call the replication service. The operator's valid credential gets
    // PERMISSION_DENIED (7), and a wrong password gets UNAUTHENTICATED (16).
    let path = "/mezzo.replicated_log.v1.ReplicatedLog/Messages";
    let other = masters.address((leader + 1) % 3).to_owned();
    let grpc = ("Content-Type", "application/grpc");
    for (credential, code) in [(OPS, "7"), (WRONG_PASSWORD, "16")] {
        let response = request_to(&other, "POST", path, &[grpc, credential], b"");
        assert_eq!(response.header("grpc-status"), Some(code));
    }
}

#[test]
fn accepts_jwt_instead_of_secret() {
    let keys = Keys::new();
    // A symmetric JWK with the key `secret`. The token is for `ops` and expires in 2100.
    let jwk_set = keys.write("keys", r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#);
    let token = keys.write("token", TOKEN);
    let jwk_set = jwk_set.display();
    let token = token.display();

    let flags = [format!("--jwt-keys={jwk_set}")];
    let master_flags = [&flags[..], &["--authenticate-http-readonly=false".to_owned()]].concat();
    // The agent authenticates with a token too.
    let agent_flags = [&flags[..], &[format!("--token={token}")]].concat();
    let options = Options { master_flags, agent_flags, ..Options::default() };
    let cluster = Cluster::start(options).expect("the agent's token should be accepted");

    let refused = cluster.mezzo(&["run", "--", "true"]).expect("mezzo should run");
    assert!(!refused.status.success(), "{}", combined_output(&refused));

    let foreign = format!("--token={}", keys.write("foreign", FOREIGN_TOKEN).display());
    let refusal = combined_output(&cluster.mezzo(&["agents", &foreign]).expect("mezzo should run"));
    assert!(refusal.contains("`aud` claim is missing"), "{refusal}");

    let echo_output = cluster.mezzo(&["run", &format!("--token={token}"), "--", "echo", "hello"]);
    let echo_output = echo_output.expect("mezzo should run");
    assert!(combined_output(&echo_output).contains("hello"), "{}", combined_output(&echo_output));
}

/// Runs a third-party program. Returns whether it succeeded, and its output.
fn run(program: &str, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{program} cannot be started: {error}"));
    (output.status.success(), combined_output(&output))
}

/// A directory of certificates that `mezzo certs` has made.
pub(crate) struct Certificates {
    directory: TempDir,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let certificates =
            Self { directory: TempDir::new().expect("a temporary directory should be created") };

        let dir = certificates.path("");
        for arguments in [
            &["master", "--host=127.0.0.1,localhost"][..],
            &["agent", "--host=127.0.0.1"],
            &["ops"],
        ] {
            let mut mezzo = Command::new(
                mezzo_tests_harness::binary("mezzo").expect("the binary should be built"),
            );
            let output = mezzo
                .args(["certs", "--dir", &dir])
                .args(arguments)
                .output()
                .expect("the command should run");
            assert!(output.status.success(), "{}", combined_output(&output));
        }
        certificates
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Returns the TLS flags for a principal.
    pub(crate) fn flags_for(&self, principal: &str) -> [String; 3] {
        [
            format!("--tls-ca={}", self.path("ca.pem")),
            format!("--tls-cert={}", self.path(&format!("{principal}.pem"))),
            format!("--tls-key={}", self.path(&format!("{principal}-key.pem"))),
        ]
    }
}

#[test]
fn tls_encrypts_traffic_of_masters_agents_and_clients() {
    let certificates = Certificates::new();
    let as_ops = certificates.flags_for("ops");
    let as_ops = as_ops.each_ref().map(String::as_str);
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let flags = certificates.flags_for("master");
    let [ca, certificate, key] = flags.each_ref().map(String::as_str);
    masters.set_flags(&[ca, certificate, key, "--root-submissions"]);
    for index in 0..3 {
        masters.start_founder(index).expect("the master should start");
    }

    let set_output = masters
        .mezzo(&[&["weights", "set", "eng=2.5"], &as_ops[..]].concat())
        .expect("mezzo should run");
    assert!(set_output.status.success(), "{}{}", combined_output(&set_output), masters.logs());

    for command in [&["weights", "list"][..], &["run", "--", "true"]] {
        let plaintext_output = masters.mezzo(command).expect("mezzo should run");
        assert!(!plaintext_output.status.success(), "{}", combined_output(&plaintext_output));
        assert!(
            combined_output(&plaintext_output).contains("requires TLS"),
            "{}",
            combined_output(&plaintext_output)
        );
    }

    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&masters.addresses());
    cluster.set_agent_flags(&certificates.flags_for("agent").each_ref().map(String::as_str));
    cluster.start_agent_alone().expect("the agent should start");

    let echo_args = [&["run"], &as_ops[..], &["--", "echo", "hello"]].concat();
    let echo_output = cluster.mezzo(&echo_args).expect("mezzo should run");
    // The task's output comes from the agent, whose port is also encrypted.
    assert!(
        combined_output(&echo_output).contains("hello"),
        "{}{}",
        combined_output(&echo_output),
        cluster.logs()
    );

    // The agent accepts plaintext only from local executors. The source address 127.0.0.2 stands in
    // for a remote client.
    let plaintext_url = format!("http://{}/api/v1/executor", cluster.agent_address());
    let post = ["--silent", "--include", "--header", "Content-Type: application/json", "--data"];
    for (source_ip, expected_text) in
        [("127.0.0.1", "mesos-agent-executor"), ("127.0.0.2", "is encrypted")]
    {
        let (_, text) = run(
            "curl",
            &[&post[..], &[EXECUTOR_SUBSCRIBE, "--interface", source_ip, &plaintext_url]].concat(),
        );
        assert!(text.contains(expected_text), "from {source_ip}: {text}");
    }

    let state_url = format!("https://{}/state", cluster.agent_address());
    let ca = certificates.path("ca.pem");
    let (_, refused) = run("curl", &["--silent", "--include", "--cacert", &ca, &state_url]);
    assert!(refused.contains(" 401") && refused.contains("mesos-agent-readonly"), "{refused}");
}

/// Follows the documentation: enables TLS on one daemon at a time, while a task runs and clients
/// with and without certificates keep working.
#[test]
fn enables_tls_without_downtime() {
    let certificates = Certificates::new();
    let master_tls = certificates.flags_for("master");
    let agent_tls = certificates.flags_for("agent");
    let master_tls = master_tls.each_ref().map(String::as_str);
    let agent_tls = agent_tls.each_ref().map(String::as_str);
    let as_ops = certificates.flags_for("ops");
    let as_ops = as_ops.each_ref().map(String::as_str);

    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    masters.set_flags(&["--root-submissions"]);
    masters.start_founders().expect("the masters should elect a leader");
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&masters.addresses());
    cluster.start_agent_alone().expect("the agent should start");

    let assert_echo_runs = |cluster: &Cluster, client_flags: &[&str]| {
        let echo_args = [&["run"], client_flags, &["--", "echo", "hello"]].concat();
        let echo_output = cluster.mezzo(&echo_args).expect("mezzo should run");
        assert!(
            echo_output.status.success() && combined_output(&echo_output).contains("hello"),
            "{}",
            combined_output(&echo_output)
        );
    };
    let sleep_args = ["run", "--detach", "--name=lasting", "--", "sleep", "1000"];
    let sleep_output = cluster.mezzo(&sleep_args).expect("mezzo should run");
    assert!(sleep_output.status.success(), "{}", combined_output(&sleep_output));

    let restart = |masters: &mut Masters, flags: &[&str], client_flags: &[&str]| {
        masters.set_flags(&[flags, &["--root-submissions"]].concat());
        for index in 0..3 {
            masters.signal_and_wait(index, Signal::SIGTERM).expect("the master should exit");
            masters.start_founder(index).expect("the master should start");
            // Wait until this master has caught up before stopping the next.
            let has_caught_up = |masters: &Masters| {
                let listed =
                    masters.mezzo(&[&["masters", "--output=json"], client_flags].concat()).ok()?;
                let listed: serde_json::Value = serde_json::from_slice(&listed.stdout).ok()?;
                let is_caught_up = |master: &serde_json::Value| {
                    master["state"] != "silent" && master["behind"].as_u64() == Some(0)
                };
                listed.as_array()?.iter().all(is_caught_up).then_some(())
            };
            masters
                .wait("the restarted master to catch up", has_caught_up)
                .expect("the wait should succeed");
        }
    };

    restart(&mut masters, &[&master_tls[..], &["--allow-plaintext"]].concat(), &[]);
    assert_echo_runs(&cluster, &[]);

    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    cluster.set_agent_flags(&[&agent_tls[..], &["--allow-plaintext"]].concat());
    cluster.start_agent_alone().expect("the agent should start");
    assert_echo_runs(&cluster, &[]);
    assert_echo_runs(&cluster, &as_ops);

    // Every daemon has a certificate now, so the next restarts forbid plaintext.
    restart(&mut masters, &master_tls, &as_ops);
    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    cluster.set_agent_flags(&agent_tls);
    cluster.start_agent_alone().expect("the agent should start");
    assert_echo_runs(&cluster, &as_ops);
    assert!(!cluster.mezzo(&["ps"]).expect("mezzo should run").status.success());
    let listed = cluster.mezzo(&[&["ps"], &as_ops[..]].concat()).expect("mezzo should run");
    assert!(combined_output(&listed).contains("lasting"), "{}", combined_output(&listed));
}

/// An attacker with an agent's certificate must not be able to pose as a master, even after
/// redirecting clients through DNS, ZooKeeper or a file.
#[test]
fn rejects_master_with_agent_certificate() {
    let certificates = Certificates::new();
    let mut impostor = Masters::prepare(1).expect("the master should be set up");
    impostor.set_flags(&certificates.flags_for("agent").each_ref().map(String::as_str));
    impostor.start(0, &["--tls-master-name=127.0.0.1"]).expect("the process should start");

    let as_ops = certificates.flags_for("ops");
    let as_ops = as_ops.each_ref().map(String::as_str);
    let refused = impostor.mezzo(&[&["agents"], &as_ops[..]].concat()).expect("mezzo should run");
    assert!(
        combined_output(&refused).contains("not valid for name \"master.mezzo\""),
        "{}",
        combined_output(&refused)
    );

    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&impostor.addresses());
    cluster.set_agent_flags(&certificates.flags_for("agent").each_ref().map(String::as_str));
    cluster.start_agent_alone().expect("the agent should start");
    let has_refused = |cluster: &Cluster| cluster.logs().contains("master.mezzo").then_some(());
    cluster.wait("the agent to refuse the master", has_refused).expect("the wait should succeed");
}

#[test]
fn tls_works_with_curl_and_openssl() {
    let certificates = Certificates::new();
    let mut masters = Masters::prepare(1).expect("the master should be set up");
    // Clients without a certificate authenticate with a password. Only `ops` may read flags and set
    // weights.
    let keys = Keys::new();
    let acls = r#"--acls={"permissive": false,
        "view_flags": [{"principals": {"values": ["ops"]}, "flags": {"type": "ANY"}}],
        "update_weights": [{"principals": {"values": ["ops"]}, "roles": {"type": "ANY"}}]}"#;
    let credentials_flag = keys.flag("credentials", "known");
    let flags = certificates.flags_for("master");
    let [authority, certificate, key] = flags.each_ref().map(String::as_str);
    masters.set_flags(&[authority, certificate, key, &credentials_flag, acls]);
    masters.start(0, &[]).expect("the process should start");

    let address = masters.address(0);
    let ca = certificates.path("ca.pem");
    let url = |path: &str| format!("https://{address}{path}");
    let quiet =
        ["--silent", "--show-error", "--output", "/dev/null", "--write-out", "%{http_code}"];
    let curl = |extra_args: &[&str]| run("curl", &[&quiet, extra_args].concat());

    let health = url("/health");
    let flags = url("/flags");
    let weights = url("/weights");
    let write = ["--request", "PUT", "--data", r#"[{"role":"eng","weight":2}]"#, &weights];
    for version in [&["--tls-max", "1.2"][..], &["--tlsv1.3"]] {
        let request = |auth_args: &[&str], request_args: &[&str]| {
            let (succeeded, code) =
                curl(&[version, &["--cacert", &ca], auth_args, request_args].concat());
            assert!(succeeded, "{version:?} {auth_args:?} {request_args:?}: {code}");
            code
        };

        assert_eq!(request(&[], &[&health]), "200");
        for request_args in [&[flags.as_str()][..], &write] {
            assert_eq!(request(&[], request_args), "401", "{version:?} {request_args:?}");
            assert_eq!(
                request(&["--user", "ops:hunter2"], request_args),
                "401",
                "{version:?} {request_args:?}"
            );
            assert_eq!(
                request(&["--user", "bob:hunter2"], request_args),
                "403",
                "{version:?} {request_args:?}"
            );
            assert_eq!(
                request(&["--user", "ops:open sesame"], request_args),
                "200",
                "{version:?} {request_args:?}"
            );
        }
    }

    let (succeeded, text) = curl(&[&url("/health")]);
    assert!(!succeeded && text.contains("certificate"), "{text}");

    // A client without credentials is rejected; a client certificate is sufficient.
    assert_eq!(curl(&["--cacert", &ca, &url("/state")]), (true, "401".to_owned()));
    let certificate = certificates.path("ops.pem");
    let key = certificates.path("ops-key.pem");
    let state_url = url("/state");
    let as_ops = ["--cacert", &ca, "--cert", &certificate, "--key", &key, &state_url];
    assert_eq!(curl(&as_ops), (true, "200".to_owned()));
    assert_eq!(curl(&[&format!("http://{address}/health")]), (true, "400".to_owned()));

    for (version, name) in [("-tls1_2", "TLSv1.2"), ("-tls1_3", "TLSv1.3")] {
        let arguments =
            ["s_client", "-connect", address, "-CAfile", &ca, version, "-verify_return_error"];
        let (succeeded, text) = run("openssl", &arguments);
        let is_verified = text.contains("Verify return code: 0 (ok)");
        assert!(succeeded && is_verified && text.contains(name), "{text}");
    }

    let (succeeded, text) =
        run("openssl", &["s_client", "-connect", address, "-CAfile", &ca, "-tls1_1"]);
    assert!(!succeeded, "older TLS versions should be refused: {text}");
}
