//! The suite `client`: runs every command of the client for Windows under Wine, against a secure
//! cluster.
//!
//! The client is a debug build for `x86_64-pc-windows-gnu`. Untested are MSVC, `zk://` and
//! `srv://`, colours, and arrow keys, Ctrl-C and resizing in `exec -it`. The client for macOS only
//! passes `cargo check`, without the C code of `ring`.

mod laptop;

use std::fs::{self, File};
use std::time::UNIX_EPOCH;

use mezzo_tests_harness::{
    BackupTools, BuildTools, JoinedCluster, Machine, Registry, S3Server, eventually, first_line,
    http_get, http_request,
};

use self::laptop::Laptop;
use crate::images::succeeded;

/// The steps share one test, because setting up Wine takes longer than most steps.
#[test]
fn every_command_works_under_wine() {
    let mut cluster = JoinedCluster::init(&[]).unwrap();
    let backup_tools = BackupTools::install().unwrap();
    backup_tools.supply(&mut cluster);
    BuildTools::install().unwrap().supply(&mut cluster);

    let agent = cluster.add_agent().unwrap();
    let s3_machine = cluster.machine().unwrap();
    let s3 = S3Server::start_on(&backup_tools, &s3_machine).unwrap();
    let laptop = &mut Laptop::boot(cluster.machine().unwrap());

    log_in(laptop, &cluster);
    run_tasks(laptop);
    use_secret(laptop);
    copy_files(laptop);
    forward_port(laptop);
    serve_web_interface(laptop);
    laptop.use_console();
    deploy_apps(laptop);
    build_from_source(laptop);
    transfer_volume(laptop);
    set_backup_storage(laptop, &s3);

    laptop.run("context use admin");
    operate_service(laptop);
    use_images(laptop, &agent);
    inspect_cluster(laptop, &agent);
    change_cluster(laptop, &mut cluster, &agent);

    let help = laptop.run("help --all");
    let lines =
        help.split_once("Options:\n").unwrap().0.lines().filter_map(|line| line.strip_prefix("  "));
    let names = lines.filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty());
    assert_eq!(laptop.used, names.map(str::to_owned).collect(), "test each command here");
}

fn log_in(laptop: &mut Laptop, cluster: &JoinedCluster) {
    let token = cluster.user_token("ops", &["--permissions", "admin"]).unwrap();
    laptop.run(&format!("login {token} --name admin"));
    let rows = laptop.run("users add ann --permissions developer --role shop --output json");
    let rows: serde_json::Value = serde_json::from_str(&rows).unwrap();
    laptop.run(&format!("login {} --name dev", rows[0]["token"].as_str().unwrap()));
    laptop.assert_prints("context ls", "shop");
    laptop.assert_prints("whoami", "ann");
    laptop.assert_prints("logins create deploy", "mezzo-ci-");

    let certificate =
        laptop.path("users/root/AppData/Roaming/mezzo/contexts.identities/dev/cert.pem");
    let old = fs::read(&certificate).unwrap();
    File::open(&certificate).unwrap().set_modified(UNIX_EPOCH).unwrap();
    laptop.run("ps");
    assert_ne!(fs::read(&certificate).unwrap(), old, "the certificate was not renewed");
}

fn run_tasks(laptop: &mut Laptop) {
    assert_eq!(laptop.run("run --name first -- id -un"), "nobody\n");
    laptop.assert_prints("logs first", "nobody");
    laptop.run("run --detach --name box --mem 128 -- python3 -m http.server --bind 127.0.0.1 8000");
    laptop.assert_prints("ps", "box");
    let bytes = Vec::from_iter(0..=u8::MAX);
    assert_eq!(laptop.pipe(&bytes, "exec -i box -- cat").stdout, bytes);
    assert_eq!(laptop.pipe(b"exit 7", "exec -i box -- sh").status.code(), Some(7));
    laptop.run("run --detach -i --name shell -- sh");
    assert_eq!(laptop.pipe(b"exit 4\n", "attach -i shell").status.code(), Some(4));
}

fn use_secret(laptop: &mut Laptop) {
    succeeded(&laptop.pipe(b"sesame", "secret set password"));
    assert_eq!(laptop.run("run --secret WORD=password -- printenv WORD"), "sesame\n");
}

fn copy_files(laptop: &mut Laptop) {
    fs::create_dir_all(laptop.path("site/pages")).unwrap();
    fs::write(laptop.path("site/pages/é.txt"), "a\r\nb\n").unwrap();

    laptop.run(r"cp C:\site box:");
    laptop.run(r"cp site\. box:");
    assert_eq!(laptop.run("fs box pages/é.txt"), "a\r\nb\n");
    laptop.assert_prints("fs box site", "drwx");

    laptop.run(r"cp box:site/pages/é.txt C:\single.txt");
    assert_eq!(fs::read(laptop.path("single.txt")).unwrap(), b"a\r\nb\n");

    let hostile = br"cd site && touch '..\..\escaped' C:drive NUL && ln -s //server/share link";
    succeeded(&laptop.pipe(hostile, "exec -i box -- sh"));

    // The second copy replaces the files of the first.
    for _ in 0..2 {
        let output = laptop.pipe(b"", r"cp box:site/. C:\copy");
        succeeded(&output);
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).matches("skipped").count(),
            4,
            "{output:?}"
        );
    }
    assert_eq!(fs::read(laptop.path("copy/pages/é.txt")).unwrap(), b"a\r\nb\n");
    assert_eq!(fs::read_dir(laptop.path("copy")).unwrap().count(), 1);
}

fn forward_port(laptop: &mut Laptop) {
    let mut forwarder = laptop.spawn("port-forward box 9000:8000");
    assert!(first_line(&mut forwarder).unwrap().starts_with("forwarding"));
    let get = || http_get("127.0.0.1:9000", "/").ok();
    let page = laptop.machine.host().run(|| eventually("the task's page", get)).unwrap();
    assert!(page.contains("stdout"), "{page}");
    forwarder.kill().unwrap();
    forwarder.wait().unwrap();
}

fn serve_web_interface(laptop: &mut Laptop) {
    let mut proxy = laptop.spawn("ui --port 9001");
    assert!(first_line(&mut proxy).unwrap().starts_with("http://127.0.0.1:9001/ui/#ticket="));
    let get = || http_request("127.0.0.1:9001", "127.0.0.1:9001", "GET", "/ui/", "");
    assert_eq!(laptop.machine.host().run(get).unwrap().status, 200);
    proxy.kill().unwrap();
    proxy.wait().unwrap();
}

fn deploy_apps(laptop: &mut Laptop) {
    laptop.assert_prints("app create web --mem 32 --wait -- sleep 600", "/shop/web");
    laptop.run("app create site --instances 0 --route web.test --wait -- true");
    laptop.assert_prints("routes", "web.test");
    // Editors on Windows may write a byte order mark and CRLF.
    let definition = "\u{feff}id: web\r\ncmd: sleep 700\r\ncpus: 0.1\r\nmem: 32\r\n";
    fs::write(laptop.path("web.yaml"), definition).unwrap();
    laptop.run(r"app apply -f C:\web.yaml --wait");
    laptop.assert_prints("app show web", "sleep 700");
    laptop.run("app rm web --wait");
    laptop.run("job create once --mem 32 --wait -- echo done");
    laptop.assert_prints("job logs once", "done");
}

fn build_from_source(laptop: &mut Laptop) {
    fs::create_dir_all(laptop.path("source/pages")).unwrap();
    fs::copy("/bin/busybox", laptop.path("source/busybox")).unwrap();
    for (name, content) in [
        ("Dockerfile", "FROM scratch\r\nCOPY . /\r\n"),
        (".dockerignore", "pages/secret.txt\r\n"),
        ("pages/index.html", ""),
        ("pages/secret.txt", ""),
    ] {
        fs::write(laptop.path("source").join(name), content).unwrap();
    }

    laptop.run(r"job create built --mem 32 --build C:\source --wait -- /busybox find /pages");
    let files = laptop.run("job logs built");
    assert!(files.contains("/pages/index.html") && !files.contains("secret"), "{files}");

    // The only agent cannot be drained while a job or a rollback needs the image.
    laptop.run("job rm built --wait");
    laptop.assert_prints("images ls --built", "rollbacks of /shop/built");
    laptop.run("images rm --force mezzo://shop/built");
}

fn operate_service(laptop: &mut Laptop) {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../frameworks/services/example");
    std::os::unix::fs::symlink(example, laptop.path("package")).unwrap();
    laptop.run(r"service check C:\package");
    laptop.run("context set admin --role data");
    laptop.run(r"service create C:\package --profile dev --set runtime=host --wait");
    laptop.assert_prints("service ls", "notes");
    laptop.assert_prints("volumes ls", "data/notes");
    laptop.run("service delete notes --data --wait");
}

fn transfer_volume(laptop: &mut Laptop) {
    let bytes = Vec::from_iter(0..=u8::MAX);
    succeeded(&laptop.pipe(&bytes, "exec -i box -- dd of=bytes"));
    let archive = laptop.pipe(b"", "exec box -- tar -c bytes").stdout;

    succeeded(&laptop.pipe(&archive, "app volumes import notes data"));
    let exported = laptop.pipe(b"", "app volumes export notes data").stdout;
    assert!(exported.windows(bytes.len()).any(|window| window == bytes));
    laptop.assert_prints("app volumes ls", "/shop/notes");
    laptop.run("app volumes rm notes data --force");
}

fn set_backup_storage(laptop: &mut Laptop, s3: &S3Server) {
    let line = format!(
        "backup storage set s3://{}/shop --endpoint {} --access-key {}",
        S3Server::BUCKET,
        s3.endpoint(),
        S3Server::ACCESS_KEY
    );
    let secret_key = format!("{}\r\n", S3Server::SECRET_KEY);

    succeeded(&laptop.pipe(secret_key.as_bytes(), &line));
    laptop.assert_prints("backup storage show", "s3://bucket/shop");
}

fn use_images(laptop: &mut Laptop, agent: &Machine) {
    agent.host().run(|| {
        let registry = Registry::start().unwrap();
        let image = registry.push_busybox("tools", "", &[]).unwrap();
        laptop.run(&format!("run --detach --name image --image {image} -- sleep 600"));
        laptop.assert_prints(&format!("debug image --image {image} -- ps"), "sleep 600");
        laptop.assert_prints("images", "tools");
    });
}

fn inspect_cluster(laptop: &mut Laptop, agent: &Machine) {
    let agent = agent.ip().to_string();
    for (line, text) in [
        ("status", "agents"),
        ("agents --wide", &agent),
        ("cluster ls", &agent),
        ("masters", ":5050"),
        ("frameworks", "marathon"),
        ("explain task box", "running"),
        ("stats box", "box"),
        ("top --count 1 --interval 100ms", "box"),
        ("plugins list", "NAME"),
        ("can-i marathon run_tasks nobody", "yes"),
        ("domain assign shop.example shop", ""),
        ("domain ls", "shop.example"),
        ("events --since 1h", "/shop/web"),
        ("notify allow 10.0.3.7", ""),
        ("notify allow", "10.0.3.7"),
        ("completion powershell", "port-forward"),
        ("version", "mezzo"),
    ] {
        laptop.assert_prints(line, text);
    }
}

fn change_cluster(laptop: &mut Laptop, cluster: &mut JoinedCluster, agent: &Machine) {
    laptop.run("resize box --mem 160");
    laptop.run("kill box");
    laptop.run("quota set shop --limit cpus:4");
    laptop.run("weights set shop=2");
    laptop.run("maintenance status");
    for command in ["deactivate", "reactivate", "drain", "mark-agent-gone"] {
        laptop.run(&format!("{command} {}", agent.ip()));
    }
    let master = cluster.add_master().unwrap();
    laptop.run(&format!("master leave {}", master.master_address()));
    laptop.run("context rm dev");
}
