//! `mezzo app volumes import` and `export`.

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Machine, eventually};

use super::assert_contains;
use crate::apps::text;

const CREATE_ARCHIVE: &str = "
    mkdir -p in/private out
    seq 500000 > in/private/table
    ln in/private/table in/hard-link
    ln -s /etc/passwd in/link
    mkfifo in/$(printf %0200d 0)
    chown -hR 999:70 in
    chmod 700 in in/private
    chmod 4750 in/hard-link
    find in -exec touch -hd 2020-02-02 {} +
    tar -cf in.tar -C in .
";
const LIST_FILES: &str = r"find -printf '%p %M %U:%G %n %T@ %l\n' | sort; cksum hard-link";

fn error_of(laptop: &Machine, script: &str) -> String {
    laptop.script(script).unwrap_err().to_string()
}

#[test]
fn only_complete_archives_of_its_own_team_replace_a_volume() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let bob = cluster.add_user("bob", &["--role", "bank"])?;
    ann.script(CREATE_ARCHIVE)?;
    ann.script("mezzo app volumes import shop data < in.tar")?;

    let misspelt = error_of(&ann, "mezzo app volumes import shop shop_data < in.tar");
    assert_contains(&misspelt, "its volumes are data");

    // tar accepts this stream, which ends after its first entry.
    let broken = error_of(&ann, "head -c 512 in.tar | mezzo app volumes import shop data");
    assert_contains(&broken, "breaks off after 512 bytes");
    let hostile = "tar -cP out/../in/link | mezzo app volumes import shop data";
    assert_contains(&error_of(&ann, hostile), "Member name contains '..'");
    let full = error_of(&ann, "mezzo app volumes export shop data > /dev/full");
    assert_contains(&full, "the archive is incomplete");

    assert!(bob.rows(&["app", "volumes", "ls"])?.is_empty());
    for command in [
        "mezzo app volumes export /shop data",
        "touch a; tar -c a | mezzo app volumes import /shop data",
        "mezzo app create /shop/spy --role bank --mount data:in:size=1G -- true",
    ] {
        assert_contains(&error_of(&bob, command), "may not manage apps");
    }
    assert_contains(&error_of(&ann, "mezzo app volumes export staging data"), "has no volume");

    ann.script("mezzo app volumes export shop data | tar -xC out")?;
    let files = |directory| ann.script(&format!("cd {directory}; {LIST_FILES}"));
    assert_eq!(files("out")?, files("in")?);
    assert_eq!(ann.rows(&["app", "volumes", "ls"])?.len(), 1);

    let id = text(&ann.rows(&["app", "volumes", "ls"])?[0]["id"]).to_owned();
    eventually("the state of the volume", || {
        cluster.first.run(&["volumes"]).ok().filter(|list| list.contains("belongs to /shop"))
    })?;
    assert_contains(&cluster.first.error_of(&["volumes", "rm", &id])?, "app volumes rm /shop");

    let former = text(&ann.rows(&["app", "volumes", "ls"])?[0]["short_id"]).to_owned();
    let remedy = format!("mezzo app volumes rm /shop {former} --delete-data");
    assert_contains(&ann.script("mezzo app volumes import shop data < in.tar 2>&1")?, &remedy);
    ann.script(&remedy)?;

    for command in ["mezzo app rm /shop --dry-run", "mezzo app rm /shop --wait"] {
        assert_contains(&ann.script(command)?, "keeps the volume data");
    }
    assert_eq!(ann.rows(&["app", "volumes", "ls", "shop"])?.len(), 1);

    // This subgroup has a volume but no apps, like an inner project after its removal.
    ann.script("mezzo app volumes import /shop/blog posts < in.tar")?;
    let removal = ann.script("mezzo app rm /shop --delete-data --wait 2>&1")?;
    assert_contains(&removal, "the volume data of /shop on");
    assert_contains(&removal, "/shop/blog keeps the volume posts");
    assert_contains(&ann.script("mezzo app rm /shop/blog --delete-data 2>&1")?, "is deleted");
    assert!(ann.rows(&["app", "volumes", "ls"])?.is_empty());
    Ok(())
}
