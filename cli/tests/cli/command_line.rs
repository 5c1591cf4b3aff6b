//! Tests of the binary that need no running cluster.

use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

fn mezzo(arguments: &[&str], master: Option<&str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mezzo"));
    command.args(arguments).env_remove("MEZZO_MASTER").env_remove("NO_COLOR");
    if let Some(master) = master {
        command.env("MEZZO_MASTER", master);
    }
    command.output().expect("the binary starts")
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("UTF-8")
}

/// An address where nothing listens.
fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    listener.local_addr().expect("address").to_string()
}

#[test]
fn unreachable_master_error_shows_address_and_hint() {
    let address = unused_address();
    for arguments in [
        &["ps"][..],
        &["agents", "--output", "json"],
        &["frameworks"],
        &["logs", "t"],
        &["kill", "t"],
        &["run", "--user", "nobody", "--", "true"],
    ] {
        let output = mezzo(arguments, Some(&address));
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert_eq!(text(&output.stdout), "", "{arguments:?}");
        let stderr = text(&output.stderr);
        let first_line = format!("error: no master answers at {address}\n");
        assert!(stderr.starts_with(&first_line), "{arguments:?}: {stderr}");
        assert!(stderr.contains("Connection refused"), "{arguments:?}: {stderr}");
        assert!(stderr.contains("hint: --master HOST:PORT[,HOST:PORT...]"), "{stderr}");
    }
}

#[test]
fn unreachable_masters_error_names_every_address() {
    let addresses = [unused_address(), unused_address(), unused_address()];
    let output = mezzo(&["ps"], Some(addresses.join(",").as_str()));
    let stderr = text(&output.stderr);
    assert!(addresses.iter().all(|address| stderr.contains(address.as_str())), "{stderr}");
    assert!(!stderr.contains("mezzo dev"), "{stderr}");
}

#[test]
fn flag_overrides_environment() {
    let wanted = unused_address();
    let other = unused_address();
    for arguments in [&["--master", &wanted, "ps"], &["ps", "--master", &wanted]] {
        let output = mezzo(arguments, Some(&other));
        let stderr = text(&output.stderr);
        assert!(stderr.contains(&wanted) && !stderr.contains(&other), "{stderr}");
    }
}

#[test]
fn a_malformed_address_is_quoted_with_the_rule() {
    let output = mezzo(&["ps", "--master", "host:99999"], None);
    assert_eq!(output.status.code(), Some(1));
    let stderr = text(&output.stderr);
    let expected = "error: invalid master address \"host:99999\": \
                  the port is not a number from 1 to 65535\n";
    assert!(stderr.starts_with(expected), "{stderr}");
}

#[test]
fn usage_error_exits_with_2() {
    for arguments in [
        &[][..],
        &["run"],
        &["run", "true"],
        &["run", "--cpus", "-1", "--", "true"],
        &["nonsense"],
        &["ps", "--output", "xml"],
    ] {
        let output = mezzo(arguments, None);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert_eq!(text(&output.stdout), "", "{arguments:?}");
        assert!(text(&output.stderr).contains("--help"), "{arguments:?}");
    }
}

#[test]
fn help_and_completion_go_to_stdout() {
    let help = mezzo(&["run", "--help"], None);
    assert!(help.status.success());
    assert!(text(&help.stdout).contains("--instances <N>"));
    let script = mezzo(&["completion", "bash"], None);
    assert!(script.status.success());
    assert!(text(&script.stdout).contains("mezzo"));
}

#[test]
fn can_i_checks_local_acl_file() {
    let file = std::env::temp_dir().join(format!("mezzo-acls-{}", std::process::id()));
    let acls = r#"{"run_tasks": [{"principals": {"type": "ANY"}, "users": {"values": ["www"]}},
                                 {"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
    std::fs::write(&file, acls).expect("written");
    let path = file.display().to_string();
    let can_i = |query: &[&str]| {
        let output = mezzo(&[&["can-i", "--acls", &path], query].concat(), None);
        (output.status.code(), text(&output.stdout).to_owned())
    };

    let yes = "yes: rule 1 of run_tasks matches\n".to_owned();
    assert_eq!(can_i(&["ann", "run_tasks", "www"]), (Some(0), yes));
    let no = "no: rule 2 of run_tasks matches\n".to_owned();
    assert_eq!(can_i(&["ann", "run_tasks", "root"]), (Some(1), no));
    assert_eq!(can_i(&["ann", "fly"]), (Some(2), String::new()), "no such action");

    std::fs::remove_file(file).expect("the file should exist");
}

#[test]
fn master_takes_flags_from_variables_and_the_command_line_wins() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut master = Command::new(env!("CARGO_BIN_EXE_mezzo"))
        .args(["master", "--cluster", "of-the-line"])
        .env("MEZZO_MASTER_PORT", "0")
        .env("MEZZO_MASTER_WORK_DIR", directory.path())
        .env("MEZZO_MASTER_CLUSTER", "of-the-environment")
        .env("MEZZO_MASTER_ROOT_SUBMISSIONS", "true")
        .env("MEZZO_MASTER_FAIR_SHARING_EXCLUDED_RESOURCE_NAMES", "gpus,slots")
        // Agents and masters both read this variable, but the master's own variable takes
        // precedence.
        .env("MEZZO_JSONP", "true")
        .env("MEZZO_ALLOWED_HOSTS", "shared.example.org")
        .env("MEZZO_MASTER_ALLOWED_HOSTS", "a.example.org,b.example.org")
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");

    let mut ready = String::new();
    BufReader::new(master.stdout.take().expect("piped")).read_line(&mut ready).expect("reads");
    let response = ready.strip_prefix("ready ").map(|address| {
        let mut connection = TcpStream::connect(address.trim()).expect("connects");
        let request = "GET /flags HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        connection.write_all(request.as_bytes()).expect("writes");
        let mut response = String::new();
        connection.read_to_string(&mut response).expect("reads");
        response
    });
    master.kill().expect("runs");
    master.wait().expect("ends");

    let response = response.unwrap_or_else(|| panic!("the master does not serve: {ready:?}"));
    for flag in [
        r#""cluster":"of-the-line""#,
        r#""root_submissions":"true""#,
        r#""fair_sharing_excluded_resource_names":"gpus,slots""#,
        r#""jsonp":"true""#,
        r#""allowed_hosts":"a.example.org,b.example.org""#,
    ] {
        assert!(response.contains(flag), "{flag} is not in {response}");
    }
}

#[test]
fn master_prefers_its_own_variable_to_a_shared_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = Command::new(env!("CARGO_BIN_EXE_mezzo"))
        .args(["master", "--port", "0"])
        .env("MEZZO_MASTER_WORK_DIR", directory.path())
        .env("MEZZO_TLS_CA", "/nowhere/shared.pem")
        .env("MEZZO_MASTER_TLS_CA", "/nowhere/own.pem")
        .output()
        .expect("the binary starts");
    let stderr = text(&output.stderr);
    assert!(!output.status.success() && stderr.contains("/nowhere/own.pem"), "{stderr}");
}

#[test]
fn daemon_replaces_inherited_umask() {
    for inherited in ["000", "007", "077"] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut master = Command::new("sh")
            .args(["-c", &format!("umask {inherited} && exec \"$@\""), "sh"])
            .args([env!("CARGO_BIN_EXE_mezzo"), "master", "--port", "0", "--work-dir"])
            .arg(directory.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the shell starts");

        let mut ready = String::new();
        BufReader::new(master.stdout.take().expect("piped")).read_line(&mut ready).expect("reads");
        let status = std::fs::read_to_string(format!("/proc/{}/status", master.id()));
        master.kill().expect("runs");
        master.wait().expect("ends");

        let status = status.expect("reads");
        assert!(status.contains("Umask:\t0022"), "{ready}{status}");
    }
}

#[test]
fn certs_reports_directory_that_other_users_can_change() {
    for (mode, is_written, report) in
        [(0o777, false, "error: other users"), (0o775, true, "warning: other users")]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        std::fs::set_permissions(path, Permissions::from_mode(mode)).expect("chmod");
        let output = mezzo(&["certs", "ops", "--dir", path.to_str().expect("UTF-8")], None);
        let stderr = text(&output.stderr);
        assert!(stderr.starts_with(report), "{mode:o}: {stderr}");
        assert_eq!(path.join("ca-key.pem").exists(), is_written, "{mode:o}");
    }
}

#[test]
fn tests_do_not_see_contexts_of_developer() {
    assert_eq!(std::env::var("MEZZO_CONTEXTS_FILE").as_deref(), Ok(""), "see .cargo/config.toml");
}
