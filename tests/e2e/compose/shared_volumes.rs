//! A new volume that several services share.

use anyhow::Result;

use super::checkout::Checkout;

/// The files of the image `$SERVER`, which belong to its user.
const SERVER: &str = "mkdir -p etc/server/sites; cd etc/server; echo main >server.conf; \
    echo default >sites/default; echo types >types; chown -R 101 .";

const WRITER_FIRST: &str = r#"
volumes: {conf: }
services:
  cron:
    <<: *base
    command: sh -c 'date >/data/cron.log; echo cron >>/data/server.conf; sleep 1000'
    volumes: ["conf:/data"]
  web:
    <<: *base
    image: $SERVER
    user: "101"
    volumes: ["conf:/etc/server"]
    depends_on: [cron]
"#;

fn push_server(shop: &mut Checkout) -> Result<String> {
    let image = shop.registry.push_busybox("server", SERVER, &[])?;
    shop.laptop.set_variable("SERVER", &image);
    Ok(image)
}

#[test]
fn first_service_finds_the_files_of_the_later_service() -> Result<()> {
    Checkout::with(WRITER_FIRST, |shop| {
        push_server(shop)?;
        shop.apply(&[])?;
        assert_eq!(shop.exec("web", "ls /etc/server")?, "cron.log server.conf sites types");
        let script = "cd /etc/server; touch new sites/new; cat server.conf";
        assert_eq!(shop.exec("web", script)?, "main cron");

        shop.exec("web", "rm /etc/server/types")?;
        shop.laptop.run(&["app", "restart", "shop/web", "--wait"])?;
        shop.exec("web", "test ! -e /etc/server/types").map(drop)
    })
}

#[test]
fn service_that_is_added_later_brings_only_the_files_that_the_volume_never_had() -> Result<()> {
    Checkout::with("", |shop| {
        let image = push_server(shop)?;
        let create = |name: &str, flags: &str, script: &str| {
            let line = format!("app create site/{name} --mem 64 --wait {flags} -- sh -c");
            let script = format!("{script}; exec sleep 1000");
            shop.laptop.run(&Vec::from_iter(line.split(' ').chain([script.as_str()])))
        };

        let nocopy = format!("--image {image} --mount conf:/data:nocopy");
        create("cron", &nocopy, "echo mine >/data/server.conf")?;
        let server = format!("--image {image} --mount conf:/etc/server");
        create("web", &format!("{server} --allow-second-writer"), "rm /etc/server/types")?;
        create("reader", &format!("{server}:ro"), "true")?;

        let script = "cd /etc/server; ls; cat server.conf";
        assert_eq!(shop.exec("site/reader", script)?, "server.conf sites mine");
        Ok(())
    })
}

#[test]
fn copy_is_finished_after_a_kill_of_the_agent() -> Result<()> {
    Checkout::with(WRITER_FIRST, |shop| {
        push_server(shop)?;
        let agent = &mut shop.agents[0];
        agent.stop()?;
        agent.set_variable("MEZZO_FAULT_POINTS", "agent.view.file_copied=kill@2");
        agent.start_again()?;
        let killed = agent.pid("agent");

        // The next process has only one entry left to move.
        shop.apply(&[])?;
        assert_ne!(shop.agents[0].pid("agent"), killed);
        assert_eq!(shop.exec("web", "ls /etc/server")?, "cron.log server.conf sites types");
        Ok(())
    })
}
