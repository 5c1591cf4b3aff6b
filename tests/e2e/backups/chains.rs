//! The backup that a restore takes by default, and the one cluster that writes.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::errors::check_refusal;
use super::fixture::Fixture;

/// Applies the project `notes`. Each service is given with the name of its volume.
fn apply(fixture: &Fixture, services: &[(&str, &str)]) -> Result<()> {
    let image = &fixture.image;
    let mut file = "name: notes\nservices:\n".to_owned();
    for (service, volume) in services {
        file += &format!(
            "  {service}: {{image: {image}, init: true, command: [sleep, \"9999\"], volumes: [\"{volume}:/data\"]}}\n"
        );
    }
    let volumes = Vec::from_iter(services.iter().map(|(_, volume)| format!("{volume}: {{}}")));
    file += &format!("volumes: {{{}}}\n", volumes.join(", "));

    let script =
        format!("echo '{file}' >notes.yaml; mezzo app apply -f notes.yaml --delete-data --wait");
    fixture.laptop.script(&script).map(drop)
}

fn write(fixture: &Fixture, service: &str, word: &str) -> Result<()> {
    fixture.run(&format!("app exec notes/{service} -- sh -c 'echo {word} >>/data/words'")).map(drop)
}

fn check_words(fixture: &Fixture, service: &str, expected: &str) -> Result<()> {
    let words = fixture.run(&format!("app exec notes/{service} -- cat /data/words"))?;
    ensure!(words.split_whitespace().eq(expected.split(' ')), "{service} has {words:?}");
    Ok(())
}

#[test]
fn removed_project_returns_with_its_last_volume_and_its_last_write() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        apply(fixture, &[("db", "old")])?;
        write(fixture, "db", "january")?;
        fixture.complete("app backup notes")?;

        apply(fixture, &[("db", "new")])?;
        fixture.run("app volumes rm notes old --delete-data")?;
        write(fixture, "db", "february")?;
        fixture.complete("app backup notes")?;
        fixture.run("app rm notes --delete-data --wait")?;
        fixture.run("app restore notes --wait")?;
        check_words(fixture, "db", "february")?;

        // The snapshot of a kept volume names no app.
        write(fixture, "db", "late")?;
        fixture.run("app rm notes --wait")?;
        fixture.complete("app backup notes")?;
        fixture.run("app rm notes --delete-data --wait")?;
        fixture.run("app restore notes --wait")?;
        apply(fixture, &[("db", "new")])?;
        check_words(fixture, "db", "february late")
    })
}

#[test]
fn restore_keeps_undone_damage_away_and_spares_intact_volumes() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        apply(fixture, &[("db", "data"), ("web", "uploads")])?;
        for word in ["good", "damage"] {
            write(fixture, "db", word)?;
            write(fixture, "web", word)?;
            fixture.run("app backup notes --wait")?;
        }

        fixture.run("app restore notes --backup 1 --wait")?;
        write(fixture, "db", "tuesday")?;
        fixture.run("app replace notes/web.0 --force")?;
        fixture.run("app restore notes --wait")?;
        check_words(fixture, "web", "good")?;
        check_words(fixture, "db", "good tuesday")?;

        fixture.run("app restore notes --wait")?;
        check_words(fixture, "db", "good")
    })
}

#[test]
fn drill_only_reads_and_a_vanished_history_is_a_problem() -> Result<()> {
    Fixture::with(1, |fixture| {
        let password = fixture.set_storage()?;
        apply(fixture, &[("db", "data")])?;
        fixture.run("app update notes --backup @yearly --wait")?;
        write(fixture, "db", "real")?;
        fixture.complete("app backup notes")?;

        let mut drill = fixture.cluster.machine()?;
        fixture.registry.serve_to(&drill)?;
        drill.start(&["cluster", "init", "--agent"])?;
        retry("the scheduler", || drill.run(&["app", "ls"]))?;
        let report = drill.script(&format!(
            "echo '{password}' >password.txt
            {} --role shop --password-file password.txt
            mezzo app restore /shop/notes --role shop --wait 2>&1
            mezzo app exec /shop/notes/db -- sh -c 'echo practice >>/data/words'",
            fixture.s3.storage_command("shop")
        ))?;
        ensure!(report.contains("`mezzo app backup /shop/notes --take-over`"), "{report}");

        let objects = fixture.s3.objects()?.len();
        check_refusal(&drill, "mezzo app backup /shop/notes --wait", "belong to another cluster")?;
        ensure!(fixture.s3.objects()?.len() == objects, "the drill has written to the bucket");

        drill.run(&["app", "backup", "/shop/notes", "--take-over", "--wait"])?;
        fixture.begin("app backup notes")?.failure("belong to another cluster")?;
        fixture.complete("app restore notes")?;
        check_words(fixture, "db", "real")?;
        fixture.complete("app backup notes --take-over")?;

        for object in fixture.s3.objects()?.iter().filter(|own| own.key.contains("/shop_notes/")) {
            fixture.s3.delete(&object.key)?;
        }
        fixture.begin("app backup notes")?.failure("has vanished")?;
        check_refusal(&fixture.laptop, "mezzo status", "has vanished")?;
        fixture.complete("app backup notes --take-over").map(drop)
    })
}
