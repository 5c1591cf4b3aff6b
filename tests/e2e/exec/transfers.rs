//! `mezzo cp` and `mezzo port-forward`.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Registry, first_line, output, output_of};

use super::{Fixture, random_bytes};
use crate::apps::wait;
use crate::images::{assert_failed, succeeded};

#[test]
fn cp_needs_no_tools_and_has_the_permissions_of_the_task() -> Result<()> {
    let registry = Registry::start()?;
    let script =
        "mv bin/busybox sleep; rm -r bin; install -m 600 etc/passwd secret; ln -s /etc/group link";
    let image = registry.push_busybox("bare", script, &[])?;
    let fixture = Fixture::start(&format!("--image={image} --user=app -- /sleep 1000"));

    let local = |name: &str| fixture.cluster.directory().join(name).display().to_string();
    let long = "long".repeat(40);
    fs::create_dir_all(local("tree/empty"))?;
    fs::write(local(&format!("tree/{long}")), random_bytes())?;
    symlink(&long, local("tree/link"))?;
    fs::write(local("tree/tool"), "text")?;
    fs::set_permissions(local("tree/tool"), fs::Permissions::from_mode(0o700))?;

    // An existing directory receives the source. Any other destination is its new name.
    for (to, from, copy) in [("box:/tmp", "box:/tmp/tree", "one"), ("box:new", "box:new", "two")] {
        fixture.mezzo(&["cp", &local("tree"), to]);
        fixture.mezzo(&["cp", from, &local(copy)]);
        succeeded(&output(Command::new("diff").args([
            "-r",
            "--no-dereference",
            &local("tree"),
            &local(copy),
        ]))?);
    }
    assert_eq!(fs::metadata(local("one/tool"))?.permissions().mode() & 0o777, 0o700);

    fixture.mezzo(&["cp", &local("tree/tool"), "box:file"]);
    assert_eq!(fixture.mezzo(&["cp", "box:file", "-"]), "text");
    // The link leads to the file of the image, not of the host.
    assert!(fixture.mezzo(&["cp", "box:/link", "-"]).contains("staff:x:50:app"));

    for (from, to, error) in [
        ("box:/secret", &*local("stolen"), "could not read /secret: Permission denied"),
        ("box:/none", "-", "could not read /none: No such file"),
        (&*local("tree"), "box:/etc", "could not write /etc/tree: Permission denied"),
    ] {
        assert_failed(&fixture.try_mezzo(&["cp", from, to]), error);
    }
    assert!(!fs::exists(local("stolen"))?);
    Ok(())
}

#[test]
fn cp_handles_directory_contents_and_special_files() -> Result<()> {
    let fixture = Fixture::start("-- sleep 1000");
    let local = |name: &str| fixture.cluster.directory().join(name).display().to_string();
    fs::create_dir_all(local("tree/sub"))?;
    fs::write(local("tree/sub/file"), "text")?;
    for (to, copy) in [("box:", "box:sub/file"), ("box:new", "box:new/sub/file")] {
        fixture.mezzo(&["cp", &local("tree/."), to]);
        assert_eq!(fixture.mezzo(&["cp", copy, "-"]), "text");
    }
    fixture.mezzo(&["cp", "box:sub/.", &local("tree")]);
    assert_eq!(fs::read_to_string(local("tree/file"))?, "text");

    assert!(fixture.mezzo(&["cp", "box:/proc/meminfo", "-"]).contains("MemTotal"));
    symlink("/dev/null", local("null"))?;
    assert_failed(&fixture.try_mezzo(&["cp", "box:stdout", &local("null")]), "not a regular file");
    assert_failed(&fixture.try_mezzo(&["cp", "box:stdout", "box:copy"]), "one task to another");
    Ok(())
}

#[test]
fn port_forward_reaches_an_unpublished_port_until_the_task_ends() -> Result<()> {
    let fixture = Fixture::start("--network=none -- busybox nc -ll -p 8000 -e cat");
    wait("the server", || {
        fixture
            .mezzo(&["exec", "box", "busybox", "netstat", "-ltn"])
            .contains(":8000")
            .then_some(())
    });

    let mut client = fixture.spawn(&["port-forward", "box", ":8000"], Stdio::null());
    let line = first_line(&mut client)?;
    let address = line.split(' ').nth(1).context("the address should be printed")?;

    // The first connection stays open, and must not block the second connection.
    let mut first = TcpStream::connect(address)?;
    first.write_all(b"x")?;
    first.read_exact(&mut [0])?;

    let second = TcpStream::connect(address)?;
    let data = random_bytes();
    let mut echo = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| (&second).write_all(&data).and(second.shutdown(Shutdown::Write)));
        (&second).read_to_end(&mut echo)
    })?;
    assert!(echo == data);
    drop(first);

    fixture.mezzo(&["kill", "box"]);
    wait("the forwarding to end", || TcpStream::connect(address).err());
    assert_failed(&output_of(client)?, "box");
    Ok(())
}
