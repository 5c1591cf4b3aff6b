//! Named contexts, and their precedence against flags and variables.

use std::fs;
use std::process::{Command, Output};

use mezzo_tests_harness::{Cluster, Options, binary, output};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A user with an empty home directory.
struct User(TempDir);

impl User {
    fn new() -> User {
        User(TempDir::new().unwrap())
    }

    /// Runs `mezzo`. As in a shell, the line may start with variables.
    fn mezzo(&self, line: &str) -> Output {
        let variables = Vec::from_iter(line.split(' ').map_while(|word| word.split_once('=')));
        let mut command = Command::new(binary("mezzo").unwrap());
        command.args(line.split(' ').skip(variables.len())).current_dir(&self.0);
        output(command.env_clear().env("HOME", self.0.path()).envs(variables)).unwrap()
    }

    fn run(&self, line: &str) -> String {
        let output = self.mezzo(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"))).unwrap()
    }

    fn assert_fails(&self, line: &str, message: &str) {
        let output = self.mezzo(line);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(message), "{line}: {stderr}");
    }
}

#[test]
fn run_takes_masters_role_and_user_from_context() {
    let cluster = Cluster::start(Options::default()).unwrap();
    let user = User::new();
    user.run(&format!("context set test --master {} --role shop --user nobody", cluster.address()));
    user.run("context use test");
    assert_eq!(user.run("run -- id -un"), "nobody\n");
    assert_eq!(user.run("run --user daemon -- id -un"), "daemon\n");
    user.run("run --detach -- sleep 600");
    user.run("run --detach --role bank -- sleep 600");
    let frameworks = user.run("frameworks");
    assert!(frameworks.contains("shop") && frameworks.contains("bank"), "{frameworks}");
}

/// Every setting names a missing file, so the error tells which setting was used.
#[test]
fn flags_and_variables_take_precedence_over_contexts() {
    let user = User::new();
    user.run("context set a --master file:///masters-a --credential secret-a");
    user.run("context set b --master file:///masters-b");
    user.run("context use a");

    for (line, used) in [
        ("ps", "/secret-a"),
        ("master hand-over", "/secret-a"),
        ("ps --token /own-token", "/own-token"),
        ("ps --master file:///flag", "/flag"),
        ("MEZZO_MASTER=file:///variable ps", "/variable"),
        ("MEZZO_CONTEXT=b ps", "/masters-b"),
        ("MEZZO_CONTEXT=a --master file:///flag app ls", "/flag"),
        ("MEZZO_MASTER=file:///variable MEZZO_TOKEN=/token --context b app ls", "/masters-b"),
        ("MEZZO_SCHEDULER=https://variable --context b app ls", "/masters-b"),
        ("MEZZO_SERVICE_SCHEDULER=https://variable service ls --context b", "/masters-b"),
        ("MEZZO_SCHEDULER=https://variable MEZZO_CONTEXT=b app ls", "/variable"),
        ("MEZZO_SCHEDULER=https://variable --context b job ls --scheduler https://flag", "/flag"),
        ("ps --context a --master file:///flag", "/secret-a"),
        ("ps --context b --master file:///flag", "/flag"),
        ("ps --context c", "unknown context 'c'"),
        ("MEZZO_CONTEXTS_FILE= ps --context a", "unknown context 'a'"),
        // A daemon does not even look the context up.
        ("MEZZO_CONTEXT=c master --work-dir work --port 0 --tls-ca /own-ca", "/own-ca"),
    ] {
        user.assert_fails(line, used);
    }
}

#[test]
fn contexts_are_changed_listed_and_removed() {
    let user = User::new();
    user.assert_fails("context set a --role shop", "needs the addresses of the masters");
    user.assert_fails("context rm ../a", "invalid context name");
    user.assert_fails("context use a", "unknown context 'a'");

    user.run("context set a --master m:1 --role shop --user ann");
    user.run("MEZZO_MASTER=m:2 context set a --user=");
    user.run("context use a");
    let row =
        json!({ "current": true, "name": "a", "role": "shop", "user": null, "master": "m:1" });
    assert_eq!(user.json("context ls"), json!([row]));

    user.run("context use --none");
    assert_eq!(user.json("context ls")[0]["current"], false);

    let keys = user.0.path().join(".config/mezzo/contexts.identities/a");
    fs::create_dir_all(&keys).unwrap();
    user.run("context rm a");
    assert_eq!((user.json("context ls"), keys.exists()), (json!([]), false));
}

#[test]
fn concurrent_changes_lose_no_context() {
    let user = &User::new();
    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || user.run(&format!("context set c{number} --master m:1")));
        }
    });
    assert_eq!(user.json("context ls").as_array().unwrap().len(), 8);
}

#[test]
fn invalid_file_is_reported_and_kept() {
    let user = User::new();
    let path = user.0.path().join("file");
    let text = "contexts: { a: { tls_ca: ca.pem } }";
    fs::write(&path, text).unwrap();
    for command in ["ps", "context set b --master m:1"] {
        user.assert_fails(&format!("MEZZO_CONTEXTS_FILE=file {command}"), "unknown field `tls_ca`");
    }
    assert_eq!(fs::read_to_string(path).unwrap(), text);
}
