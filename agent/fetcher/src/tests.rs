mod archives;
mod caching;
mod eviction;
mod sharing;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use mezzo_agent_container::HOST_ID_OF_ROOT;
use nix::mount::{MsFlags, mount, umount};
use sha2::{Digest, Sha256, Sha512};
use tempfile::TempDir;

use super::*;

/// A test server's handler for a request path.
type PathHandler = dyn Fn(&str, &mut TcpStream) + Send + Sync;

/// Starts an HTTP server on the loopback interface that answers one request per connection until
/// the test ends.
fn serve(handler: impl Fn(&str, &mut TcpStream) + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let handler: Arc<PathHandler> = Arc::new(handler);

    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let handler = handler.clone();
            thread::spawn(move || {
                let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
                let request = lines.next().unwrap().unwrap();
                while lines.next().is_some_and(|line| !line.unwrap().is_empty()) {}
                handler(request.split(' ').nth(1).unwrap(), &mut stream);
            });
        }
    });
    format!("http://{address}")
}

fn respond(stream: &mut TcpStream, status: &str, headers: &str, body: &[u8]) {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n{headers}\r\n"
    );
    // The client may have disconnected.
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
}

fn uri(value: &str) -> Uri {
    Uri { value: value.to_owned(), ..Default::default() }
}

struct Fixture {
    directory: TempDir,
    fetcher: Fetcher,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::with_limits(Limits::default())
    }

    fn with_limits(limits: Limits) -> Fixture {
        let fixture = Fixture {
            directory: TempDir::new().unwrap(),
            fetcher: Fetcher::new(limits, Vec::new()),
        };
        fs::create_dir(fixture.sandbox()).unwrap();
        fixture
    }

    fn sandbox(&self) -> PathBuf {
        self.directory.path().join("sandbox")
    }

    /// Creates a file outside the sandbox for a test to fetch, and returns its path.
    fn source(&self, name: &str, content: &[u8]) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn fetch(&self, uri: Uri) -> Result<Vec<PathBuf>, FetchError> {
        self.fetcher.fetch(
            &[uri],
            &self.sandbox(),
            None,
            &Tenant::default(),
            &CancellationToken::new(),
        )
    }

    fn fetch_as(&self, path: &str, user: FileAccess<'_>) -> Result<Vec<PathBuf>, FetchError> {
        self.fetcher.fetch(
            &[uri(path)],
            &self.sandbox(),
            Some(user),
            &Tenant::default(),
            &CancellationToken::new(),
        )
    }

    fn fetch_error(&self, uri: Uri) -> String {
        self.fetch(uri).unwrap_err().fault.to_string()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.sandbox().join(name)).unwrap()
    }

    fn mode(&self, name: &str) -> u32 {
        fs::symlink_metadata(self.sandbox().join(name)).unwrap().permissions().mode() & 0o7777
    }
}

#[test]
fn write_errors_name_the_destination() {
    let fixture = Fixture::new();
    let source = fixture.source("source", b"content");
    // Open the destination with `O_PATH`, so that every attempt to write to it or change its mode
    // fails.
    let file = File::options().read(true).custom_flags(nix::libc::O_PATH).open(&source).unwrap();
    let path = Path::new("bin/tool");
    let context = Context {
        limits: Limits::default(),
        hidden: &[],
        cancel: &CancellationToken::new(),
        tenant: &Tenant::default(),
        large_archives: &LargeArchives::default(),
    };

    for (to, expected) in [
        (Destination::Sandbox { file: &file, path }, "could not write `bin/tool` in the sandbox"),
        (Destination::Cache(&file), "could not use the agent's fetcher cache"),
    ] {
        let mut from = File::open(&source).unwrap();
        let fault = download::copy_file(&mut from, to, &context).unwrap_err();
        assert!(fault.to_string().starts_with(expected), "{fault}");
    }

    let tree = Tree::open(&fixture.sandbox(), None).unwrap();
    let fault = tree.finish_file(&file, path, 0o644, None).unwrap_err();
    assert!(fault.to_string().contains("the permissions of `bin/tool`"), "{fault}");
}

#[test]
fn copies_local_files_and_marks_executables() {
    let fixture = Fixture::new();
    let tool = fixture.source("tool.sh", b"#!/bin/sh\n");
    assert_eq!(fixture.fetch(uri(&tool)).unwrap(), [PathBuf::from("tool.sh")]);
    assert_eq!((fixture.read("tool.sh").as_str(), fixture.mode("tool.sh")), ("#!/bin/sh\n", 0o644));

    let executable = Uri { executable: Some(true), ..uri(&format!("file://{tool}")) };
    fixture.fetch(executable).unwrap();
    assert_eq!(fixture.mode("tool.sh"), 0o755);

    let renamed = Uri { output_file: Some("bin/./deep/t".into()), ..uri(&tool) };
    assert_eq!(fixture.fetch(renamed).unwrap(), [PathBuf::from("bin/deep/t")]);
    assert_eq!(fixture.read("bin/deep/t"), "#!/bin/sh\n");

    fs::set_permissions(&tool, fs::Permissions::from_mode(0o775)).unwrap();
    fixture.fetch(uri(&tool)).unwrap();
    assert_eq!(
        fixture.mode("tool.sh"),
        0o755,
        "permissions are kept, except write access for group and others"
    );
}

#[test]
fn counts_only_non_empty_fetches() {
    let fixture = Fixture::new();
    let file = fixture.source("x", b"x");
    fixture
        .fetcher
        .fetch(&[], &fixture.sandbox(), None, &Tenant::default(), &CancellationToken::new())
        .unwrap();

    let uris = [uri(&file), Uri { output_file: Some("y".into()), ..uri(&file) }];
    fixture
        .fetcher
        .fetch(&uris, &fixture.sandbox(), None, &Tenant::default(), &CancellationToken::new())
        .unwrap();
    fixture.fetch_error(uri("/nonexistent/x"));

    let fetches = fixture.fetcher.fetches();
    assert_eq!((fetches.succeeded.get(), fetches.failed.get()), (1, 1));
}

#[test]
fn explains_why_local_file_cannot_be_fetched() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.fetch(uri("/nonexistent/x")).unwrap_err().to_string(),
        "failed to fetch `/nonexistent/x`: could not open the file: No such file or directory (os error 2)"
    );
    assert_eq!(fixture.fetch_error(uri("/dev/null")), "the path is not a regular file");
    assert_eq!(fixture.fetch_error(uri("/etc")), "the path is not a regular file");

    let small_limit_fixture =
        Fixture::with_limits(Limits { fetched_bytes: 4, ..Limits::default() });
    let five_byte_file = small_limit_fixture.source("five", b"12345");
    assert_eq!(
        small_limit_fixture.fetch_error(uri(&five_byte_file)),
        "the file is larger than the limit of 4 bytes"
    );
}

#[test]
fn output_files_stay_in_the_sandbox() {
    let fixture = Fixture::new();
    let file = fixture.source("x", b"x");
    let uri_with_output = |name: &str| Uri { output_file: Some(name.into()), ..uri(&file) };
    for (name, rule) in [
        ("/etc/x", "is an absolute path"),
        ("a/../../x", "has `..` in it"),
        ("", "is empty"),
        (".", "names no file"),
    ] {
        let expected = format!(
            "`output_file` is `{name}`, which {rule}; give a relative path inside the sandbox"
        );
        assert_eq!(fixture.fetch_error(uri_with_output(name)), expected);
    }

    let outside = fixture.directory.path().join("outside");
    fs::create_dir(&outside).unwrap();
    symlink(&outside, fixture.sandbox().join("link")).unwrap();
    assert_eq!(
        fixture.fetch_error(uri_with_output("link/x")),
        "`link` leads out of the sandbox through a symbolic link"
    );
    assert!(fs::read_dir(&outside).unwrap().next().is_none());

    // A symbolic link at the destination is replaced, not followed.
    let target = fixture.source("target", b"keep");
    symlink(&target, fixture.sandbox().join("y")).unwrap();
    fixture.fetch(uri_with_output("y")).unwrap();
    assert_eq!(
        (fixture.read("y").as_str(), fs::read(&target).unwrap().as_slice()),
        ("x", &b"keep"[..])
    );
}

#[test]
fn verifies_checksums() {
    let fixture = Fixture::new();
    let file = fixture.source("data", b"content");
    let sha256 = hex::encode(Sha256::digest(b"content"));
    let sha512 = hex::encode(Sha512::digest(b"content"));
    fixture.fetch(uri(&format!("{file}#sha256={}", sha256.to_uppercase()))).unwrap();
    fixture.fetch(uri(&format!("file://{file}#sha512={sha512}"))).unwrap();

    let wrong = "0".repeat(64);
    assert_eq!(
        fixture.fetch_error(uri(&format!("{file}#sha256={wrong}"))),
        format!(
            "the file's SHA-256 is {sha256}, not {wrong}; the content has changed or is damaged"
        )
    );
}

#[test]
fn fetches_over_http_and_follows_redirects() {
    let server = serve(|path, stream| match path {
        "/a/file?q=1" => respond(stream, "200 OK", "", b"over http"),
        "/moved" => respond(stream, "302 Found", "Location: /a/file?q=1\r\n", b""),
        "/round" => respond(stream, "302 Found", "Location: /round\r\n", b""),
        "/chunked" => {
            let text = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
            stream.write_all(text.as_bytes()).unwrap();
        }
        _ => respond(stream, "404 Not Found", "", b"no"),
    });

    let fixture = Fixture::new();
    assert_eq!(
        fixture.fetch(uri(&format!("{server}/a/file?q=1#top"))).unwrap(),
        [PathBuf::from("file")]
    );
    assert_eq!(fixture.read("file"), "over http");

    fixture.fetch(uri(&format!("{server}/moved"))).unwrap();
    assert_eq!(fixture.read("moved"), "over http");
    fixture.fetch(uri(&format!("{server}/chunked"))).unwrap();
    assert_eq!(fixture.read("chunked"), "hello");

    assert_eq!(
        fixture.fetch_error(uri(&format!("{server}/none"))),
        "the server answered with status 404 (Not Found)"
    );
    assert_eq!(
        fixture.fetch_error(uri(&format!("{server}/round"))),
        "the server redirected more than 10 times"
    );

    let url_with_password = server.replace("http://", "http://user:secret@");
    let error = fixture.fetch(uri(&format!("{url_with_password}/none"))).unwrap_err().to_string();
    assert!(!error.contains("secret"), "{error}");
}

/// Starts a server that answers one request. Returns its URL, and a thread that returns the
/// request.
fn listen_once() -> (String, thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let request = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        respond(&mut stream, "200 OK", "", b"content");
        head.join("\n").to_lowercase()
    });
    (format!("http://{address}"), request)
}

#[test]
fn sends_decoded_user_names_and_passwords() {
    let (server, request) = listen_once();
    let server = server.replace("http://", "http://us%65r:p%40ss%3A@");
    Fixture::new().fetch(uri(&format!("{server}/x"))).unwrap();
    let request = request.join().unwrap();
    // The value is the Base64 encoding of `user:p@ss:`.
    assert!(request.contains(&"authorization: Basic dXNlcjpwQHNzOg==".to_lowercase()), "{request}");
}

/// Environment variable that tells a child process of the test which URL to fetch. The fetch runs
/// in a child process, because setting `http_proxy` in this process would affect other tests.
const FETCH: &str = "MEZZO_TEST_FETCH";

#[test]
fn asks_proxies_for_whole_urls() {
    if let Ok(url) = std::env::var(FETCH) {
        Fixture::new().fetch(uri(&url)).unwrap();
        return;
    }

    let (proxy, request) = listen_once();
    let proxy = proxy.replace("http://", "http://me:secret@");
    let name = "tests::asks_proxies_for_whole_urls";
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args([name, "--exact"])
        .envs([(FETCH, "http://files.invalid/x?y"), ("http_proxy", proxy.as_str())])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let request = request.join().unwrap();
    assert!(request.starts_with("get http://files.invalid/x?y http/1.1"), "{request}");
    assert!(request.contains("proxy-authorization: basic"), "{request}");
}

#[test]
fn reports_stalled_interrupted_and_refused_downloads() {
    let limits = Limits { stall_timeout: Duration::from_millis(300), ..Limits::default() };
    let fixture = Fixture::with_limits(limits);
    let (release_tx, release_rx) = mpsc::channel::<()>();
    let release_rx = parking_lot::Mutex::new(release_rx);
    let server = serve(move |path, stream| {
        let head = b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\nConnection: close\r\n\r\n12345";
        stream.write_all(head).unwrap();
        if path == "/silent" {
            // Keep the connection open and silent until the test drops the sender of this channel.
            let _ = release_rx.lock().recv();
        }
    });

    assert_eq!(
        fixture.fetch_error(uri(&format!("{server}/silent"))),
        "the server sent nothing for 0 seconds"
    );
    drop(release_tx);

    let interrupted_error = fixture.fetch_error(uri(&format!("{server}/short")));
    assert!(
        interrupted_error.starts_with("the download was interrupted after 5 bytes: "),
        "{interrupted_error}"
    );

    let closed_address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let message = fixture.fetch_error(uri(&format!("http://{closed_address}/x")));
    assert!(
        message.starts_with("the HTTP request failed: ") && message.contains("refused"),
        "{message}"
    );
}

#[test]
fn a_cancelled_fetch_ends_though_the_server_is_silent() {
    let (request_tx, request_rx) = mpsc::channel::<()>();
    let (release_tx, release_rx) = mpsc::channel::<()>();
    let request_tx = parking_lot::Mutex::new(request_tx);
    let release_rx = parking_lot::Mutex::new(release_rx);
    let server = serve(move |_, _| {
        request_tx.lock().send(()).unwrap();
        let _ = release_rx.lock().recv();
    });
    let fixture = Fixture::new();
    let cancel = CancellationToken::new();

    thread::scope(|scope| {
        let fetch = scope.spawn(|| {
            fixture.fetcher.fetch(
                &[uri(&format!("{server}/x"))],
                &fixture.sandbox(),
                None,
                &Tenant::default(),
                &cancel,
            )
        });
        request_rx.recv().unwrap();

        let start = Instant::now();
        cancel.cancel();
        let error = fetch.join().unwrap().unwrap_err();
        assert!(matches!(error.fault, FetchFault::Cancelled), "{error}");
        assert!(start.elapsed() < Limits::default().stall_timeout / 2);
    });
    drop(release_tx);

    // The cancelled token also stops a later fetch of a local file.
    assert!(
        fixture
            .fetcher
            .fetch(&[uri("/etc/hosts")], &fixture.sandbox(), None, &Tenant::default(), &cancel)
            .is_err()
    );
}

/// Needs root to change file owners and to assume a user's permissions.
#[test]
fn files_belong_to_the_task_and_are_read_with_its_permissions() {
    let fixture = Fixture::new();
    fs::set_permissions(fixture.directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let readable = fixture.source("open.tar", &archives::sample_tar());
    let private = fixture.source("closed", b"secret");
    fs::set_permissions(&readable, PermissionsExt::from_mode(0o644)).unwrap();
    fs::set_permissions(&private, PermissionsExt::from_mode(0o640)).unwrap();

    fixture.fetch_as(&readable, TASK_USER).unwrap();
    for name in ["open.tar", "dir", "dir/run", "made", "made/on/the/way", "link", "away"] {
        let metadata = fs::symlink_metadata(fixture.sandbox().join(name)).unwrap();
        assert_eq!((metadata.uid(), metadata.gid()), (TASK_USER.uid, TASK_USER.gid), "{name}");
    }

    fixture.fetch_as(&private, FileAccess { uid: 0, gid: 0, groups: &[] }).unwrap();
    let expected = format!(
        "failed to fetch `{private}`: the task's user (uid 12345) has no permission to read the file"
    );
    assert_eq!(fixture.fetch_as(&private, TASK_USER).unwrap_err().to_string(), expected);

    std::os::unix::fs::chown(&private, None, Some(12_347)).unwrap();
    fixture.fetch_as(&private, FileAccess { groups: &[12_347], ..TASK_USER }).unwrap();
    // Only a temporary thread assumed the user's permissions; this thread is still root.
    fs::read(&private).unwrap();
}

/// Regression test: a task with an image chose the user that owned a private file, and fetched the
/// file.
#[test]
fn task_with_image_fetches_only_world_readable_files() {
    let fixture = Fixture::new();
    fs::set_permissions(fixture.directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let id = HOST_ID_OF_ROOT;
    let user = FileAccess { uid: id, gid: id, groups: &[id] };
    let file = fixture.source("file", b"content");
    std::os::unix::fs::chown(&file, Some(id), Some(id)).unwrap();

    fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    fixture.fetch_as(&file, user).unwrap();
    assert_eq!(fs::metadata(fixture.sandbox().join("file")).unwrap().uid(), id);

    fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
    let fault = fixture.fetch_as(&file, user).unwrap_err().fault;
    assert!(matches!(fault, FetchFault::NotWorldReadable), "{fault}");
}

const TASK_USER: FileAccess<'_> = FileAccess { uid: 12_345, gid: 12_346, groups: &[] };

/// Regression test: a task fetched the environment and the secrets of another task of the same
/// user.
#[test]
fn refuses_files_on_procfs_and_links_of_procfs() {
    let fixture = Fixture::new();
    fs::set_permissions(fixture.directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let mut victim = std::process::Command::new("/bin/sleep")
        .arg("1000")
        .env("PASSWORD", "secret")
        .uid(TASK_USER.uid)
        .gid(TASK_USER.gid)
        .spawn()
        .unwrap();

    let process = format!("/proc/{}", victim.id());
    let link = fixture.directory.path().join("link");
    symlink(&process, &link).unwrap();
    let procfs_mount = fixture.directory.path().join("elsewhere");
    fs::create_dir(&procfs_mount).unwrap();
    mount(Some("/proc"), &procfs_mount, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();

    let paths = [
        format!("{process}/environ"),
        format!("{process}/maps"),
        "/proc/self/environ".to_owned(),
        "/proc/version".to_owned(),
        "/proc/self".to_owned(),
        format!("{}/environ", link.display()),
        format!("{}/{}/environ", procfs_mount.display(), victim.id()),
        format!("{process}/root/etc/hosts"),
        format!("{process}/cwd/etc/hosts"),
        "/dev/fd/0".to_owned(),
        "/dev/stdin".to_owned(),
        "/proc/self/fd/0".to_owned(),
        "/proc/thread-self/root/etc/hosts".to_owned(),
    ];

    let root = FileAccess { uid: 0, gid: 0, groups: &[] };
    let mut outcomes = Vec::new();
    for path in &paths {
        for user in [Some(TASK_USER), Some(root), None] {
            let uris = [Uri { output_file: Some("x".into()), ..uri(path) }];
            let outcome = fixture.fetcher.fetch(
                &uris,
                &fixture.sandbox(),
                user,
                &Tenant::default(),
                &CancellationToken::new(),
            );
            outcomes.push((path, outcome));
        }
    }

    umount(&procfs_mount).unwrap();
    victim.kill().unwrap();
    victim.wait().unwrap();

    for (path, outcome) in outcomes {
        let fault = outcome.expect_err(path).fault;
        // `NotReadable` is acceptable for root: without `CAP_SYS_PTRACE`, root cannot follow links
        // such as `/proc/PID/root` of another user's process.
        let expected = matches!(
            fault,
            FetchFault::Procfs | FetchFault::Links | FetchFault::NotReadable { uid: 0 }
        );
        assert!(expected, "{path}: {fault}");
    }
}

/// Regression test: a task fetched the output and the secrets of other tasks, and a root task
/// fetched the agent's keys.
#[test]
fn refuses_files_of_the_agent_by_every_path() {
    let directory = TempDir::new().unwrap();
    fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let path_of = |path: &str| directory.path().join(path);
    for subdir in ["work/slaves/other", "bound", "public", "sandbox"] {
        fs::create_dir_all(path_of(subdir)).unwrap();
    }
    for file in ["work/slaves/other/stdout", "key", "public/file", "working"] {
        fs::write(path_of(file), "text").unwrap();
    }
    symlink(path_of("work/slaves"), path_of("public/directory")).unwrap();
    symlink(path_of("work/slaves/other/stdout"), path_of("public/link")).unwrap();

    let hidden = vec![path_of("work"), path_of("work/slaves"), path_of("key"), path_of("none")];
    let fetcher = Fetcher::new(Limits::default(), hidden);
    let fetch = |path: &str| {
        let uris = [uri(path_of(path).to_str().unwrap())];
        fetcher
            .fetch(
                &uris,
                &path_of("sandbox"),
                Some(TASK_USER),
                &Tenant::default(),
                &CancellationToken::new(),
            )
            .map_err(|e| e.fault)
    };

    let fetch_via_bind_mount = |from: &str, path: &str| {
        mount(
            Some(&path_of(from)),
            &path_of("bound"),
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )
        .unwrap();
        let fetched = fetch(path);
        umount(&path_of("bound")).unwrap();
        fetched
    };

    let refused = [
        fetch("work/slaves/other/stdout"),
        fetch("public/../work/slaves/other/stdout"),
        fetch("public/directory/other/stdout"),
        fetch("public/link"),
        fetch("key"),
        fetch_via_bind_mount("work", "bound/slaves/other/stdout"),
        fetch_via_bind_mount("work/slaves", "bound/other/stdout"),
    ];
    for (number, fetched) in refused.into_iter().enumerate() {
        assert!(matches!(fetched, Err(FetchFault::Hidden)), "{number}: {fetched:?}");
    }

    // Other files stay readable, even if their name begins with the hidden name `work`.
    fetch("public/file").unwrap();
    fetch("working").unwrap();
}

#[test]
fn refuses_paths_in_any_bpffs() {
    let fixture = Fixture::new();
    let bpffs = fixture.directory.path().join("bpf");
    fs::create_dir(&bpffs).unwrap();
    mount(Some("bpf"), &bpffs, Some("bpf"), MsFlags::empty(), None::<&str>).unwrap();

    let uris = [uri(bpffs.to_str().unwrap())];
    let fetched = fixture.fetcher.fetch(
        &uris,
        &fixture.sandbox(),
        None,
        &Tenant::default(),
        &CancellationToken::new(),
    );
    umount(&bpffs).unwrap();

    let fault = fetched.unwrap_err().fault;
    assert!(matches!(fault, FetchFault::Hidden), "{fault}");
}

/// The fetcher must not open special files: opening a FIFO blocks until it has a writer, and
/// opening a device can have side effects.
#[test]
fn rejects_special_files_without_opening_them() {
    let fixture = Fixture::new();
    let pipe = fixture.directory.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    for path in [pipe.to_str().unwrap(), "/dev/null", "/dev", "/dev/full"] {
        assert_eq!(fixture.fetch_error(uri(path)), "the path is not a regular file", "{path}");
    }
}

#[test]
fn copies_zeros_as_sparse_holes() {
    let fixture = Fixture::new();
    let source = fixture.source("zeros", b"begin");
    File::options().append(true).open(&source).unwrap().set_len(256 << 20).unwrap();
    fixture.fetch(uri(&source)).unwrap();
    let metadata = fs::metadata(fixture.sandbox().join("zeros")).unwrap();
    assert_eq!(metadata.len(), 256 << 20);
    assert!(metadata.blocks() * 512 < 1 << 20, "{} blocks", metadata.blocks());
    let mut prefix = [0; 6];
    File::open(fixture.sandbox().join("zeros")).unwrap().read_exact(&mut prefix).unwrap();
    assert_eq!(&prefix, b"begin\0");
}

/// Regression test: a server that sent an occasional byte could occupy the fetcher indefinitely.
#[test]
fn ends_a_download_that_is_slower_than_the_minimum_speed() {
    let limits = Limits { stall_timeout: Duration::from_secs(1), ..Limits::default() };
    let fixture = Fixture::with_limits(limits);
    let server = serve(|path, stream| {
        let head = b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n";
        let initial_bytes = if path == "/head" { 0 } else { head.len() };
        stream.write_all(&head[..initial_bytes]).unwrap();
        for byte in head[initial_bytes..].iter().chain(&[b'x'; 1000]) {
            thread::sleep(Duration::from_millis(100));
            if stream.write_all(&[*byte]).is_err() {
                break;
            }
        }
    });

    for (path, expected) in [
        ("head", "the server did not answer within 1 seconds"),
        ("body", "downloads slower than 1024 bytes per second"),
    ] {
        let message = fixture.fetch_error(uri(&format!("{server}/{path}")));
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn ends_a_download_that_gets_only_interim_responses() {
    assert_interim_responses_time_out(Duration::from_millis(10));
}

mod stress {
    use super::*;

    #[test]
    fn ends_a_download_that_gets_a_flood_of_interim_responses() {
        assert_interim_responses_time_out(Duration::ZERO);
    }
}

fn assert_interim_responses_time_out(interval: Duration) {
    let fixture =
        Fixture::with_limits(Limits { stall_timeout: Duration::from_secs(1), ..Limits::default() });
    let server = serve(move |_, stream| {
        while stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").is_ok() {
            thread::sleep(interval);
        }
    });
    let message = fixture.fetch_error(uri(&format!("{server}/x")));
    assert!(message.contains("the server did not answer within 1 seconds"), "{message}");
}
