//! Users and groups of an image.

use mezzo_agent_images::UserError;

use crate::support::archive::{archive, entry, file, symlink};
use crate::support::image::{Compression, TestImage};
use crate::support::{Agent, assert_fails};

const PASSWD: &str = "# comment\nbroken\napp:x:1000:100::/home/app:/bin/sh\n\
    4294967296:x:0:0::/:\n1000:x:0:0::/:\nhuge:x:4294967296:0::/:\n";
const GROUP: &str = "users:x:100:\nvideo:x:44:other,app\naudio:x:29:application\n";

#[tokio::test]
async fn resolves_users_and_groups_through_the_merged_layers() {
    let layers = [
        archive([file("etc/passwd", "old:x:1:1::/:"), file("lib/passwd", PASSWD)]),
        archive([symlink("etc/passwd", "../../../lib/passwd"), file("etc/group", GROUP)]),
    ];
    let agent = Agent::new();
    let image = agent.load("image", &TestImage::new(&layers, Compression::None)).await.unwrap();

    for (spec, name, uid, gid, groups, home) in [
        ("app", Some("app"), 1000, 100, &[44, 100][..], "/home/app"),
        ("1000", Some("app"), 1000, 100, &[44, 100], "/home/app"),
        ("app:audio", Some("app"), 1000, 29, &[29], "/home/app"),
        ("7", None, 7, 0, &[0], "/"),
        ("7:8", None, 7, 8, &[8], "/"),
    ] {
        let user = image.resolve_user(spec).unwrap();
        let actual = (user.name.as_deref(), user.uid, user.gid, &user.groups[..], &user.home[..]);
        assert_eq!(actual, (name, uid, gid, groups, home), "{spec}");
    }

    for name in ["old", "huge"] {
        assert_eq!(image.resolve_user(name), Err(UserError::Unknown { name: name.into() }));
    }
    assert_eq!(image.resolve_user("app:x"), Err(UserError::UnknownGroup { name: "x".into() }));
    for spec in ["4294967296", "4294967295", "-1", "0:4294967296", "99999999999999999999999"] {
        assert!(matches!(image.resolve_user(spec), Err(UserError::InvalidId { .. })), "{spec}");
    }
}

/// Bug 9 in `main.rs`: an image must not read files of the host.
#[tokio::test]
async fn reads_no_users_from_the_host_or_from_a_pipe() {
    let agent = Agent::new();
    let outside = agent.write("passwd", PASSWD);
    let layer = archive([
        symlink("etc/passwd", outside.to_str().unwrap()),
        entry(tar::EntryType::Fifo, "etc/group"),
    ]);
    let image = agent.load("image", &TestImage::new(&[layer], Compression::None)).await.unwrap();
    assert_eq!(image.resolve_user("app"), Err(UserError::Unknown { name: "app".into() }));
    for spec in ["", "root", "root:root"] {
        assert_eq!(image.resolve_user(spec).map(|user| (user.uid, user.gid)), Ok((0, 0)));
    }
}

#[tokio::test]
async fn refuses_a_huge_passwd_file() {
    let agent = Agent::new();
    let image = TestImage::of_files(&[("etc/passwd", &[b'\n'; 300 << 10])]);
    assert_fails(agent.load("image", &image).await, "\"/etc/passwd\" is larger than 256 KiB");
    agent.assert_empty();
}

/// Regression test: resolving symbolic links with thousands of `..` components kept a thread of the
/// agent busy long after the task was killed.
#[tokio::test]
async fn refuses_a_passwd_link_that_needs_too_many_lookups() {
    let agent = Agent::new();
    let target = format!("{}users", "x/../".repeat(300));
    let layer = archive([
        file("etc/x/file", ""),
        file("etc/users", PASSWD),
        symlink("etc/passwd", &target),
    ]);
    let image = TestImage::new(&[layer], Compression::None);
    assert_fails(agent.load("image", &image).await, "could not read /etc/passwd");
}
