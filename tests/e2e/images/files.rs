//! Local files that `--file` sends to a task.

use std::fs;

use super::Fixture;

#[test]
fn files_replace_those_of_the_image_and_survive_a_change_of_user() -> anyhow::Result<()> {
    let fixture = Fixture::start(&[]).with_image("echo original > etc/app.conf", &[]);
    let directory = tempfile::tempdir()?;
    let local = directory.path().join("script");
    fs::write(&local, "#!/bin/sh\necho {{ WORD }}\n")?;
    let file = |target: &str| format!("--file={}:{target}", local.display());

    let script = "su -s /bin/sh app -c 'sh /etc/app.conf; sh $MESOS_SANDBOX/conf/plain; /opt/new/run'; \
                  stat -c %a /etc/app.conf";
    let flags = [
        "--env=WORD=rendered",
        &file("/etc/app.conf:template"),
        &file("conf/plain"),
        &file("/opt/new/run:template,mode=0555"),
    ];
    assert_eq!(fixture.shell(&flags, script), "rendered\n{{ WORD }}\nrendered\n444");

    let unknown = "line 2: the task has no environment variable 'WORD'";
    fixture.assert_refused(&[&file("/etc/app.conf:template")], unknown);
    Ok(())
}
