//! Exact sequences of news and outcomes.

use super::*;
use crate::TargetError;
use crate::api::Selection;
use crate::message::ENTRIES_MAX;
use crate::notifier::ROLE_TARGETS_MAX;
use crate::records::settings_key;

const DOWN: &str = "PROBLEM /shop/db: reason";

fn on_all() -> NewTarget {
    NewTarget { on: Selection::All, ..NewTarget::default() }
}

#[test]
fn first_news_leaves_at_once_and_later_news_shares_a_message() {
    let mut world = World::new();
    world.begin("/shop/db");
    assert_eq!(world.texts(), [DOWN]);

    world.end("/shop/db");
    world.begin("/shop/web");
    world.pass(59);
    assert!(world.round().is_empty());
    world.pass(1);
    assert_eq!(world.texts(), ["PROBLEM /shop/web: reason\nRESOLVED /shop/db: up. Was: reason"]);

    assert!(world.round().is_empty());
    assert_eq!(world.notifier.poll_timeout(), None);
}

#[test]
fn target_gets_only_new_entries_of_its_role_and_selection() {
    let mut world = World::new();
    world.begin("/bank/old");
    world.put("ops", on_all());
    world.journal.record(world.now, note("/shop/web", Kind::Release));
    for app in ["/shop/db", "/bank/db"] {
        world.begin(app);
    }

    let of_cluster = format!("{DOWN}\nPROBLEM /bank/db: reason\n/shop/web: reason");
    assert_eq!(world.texts(), [&of_cluster, DOWN]);
}

#[test]
fn flood_omits_facts_but_no_problem() {
    let mut world = World::new();
    world.put("shop/chat", on_all());
    for number in 0..500 {
        world.journal.record(world.now, note(&format!("/shop/{number}"), Kind::Change));
    }
    for number in 0..ENTRIES_MAX {
        world.begin(&format!("/shop/{number}"));
    }
    world.begin("/shop/db");

    let first = world.deliver().remove(0);
    assert_eq!((first.entries.len(), first.omitted), (ENTRIES_MAX, 500));
    assert!(first.entries.iter().all(Entry::is_open));
    assert!(first.text.len() < 2000 && first.text.ends_with("more. Run `mezzo events`"));
    world.pass(60);
    assert_eq!(world.texts(), [DOWN]);
}

#[test]
fn failing_target_backs_off_and_has_a_problem_until_a_test_succeeds() {
    let mut world = World::new();
    world.begin("/shop/db");
    let mut times = Vec::new();
    for second in 0..1000 {
        for request in world.round() {
            assert_eq!(world.problem().is_some(), times.len() >= 3);
            world.notifier.finish(world.now, &request.ticket, Err("timeout".to_owned()));
            times.push(second);
        }
        world.pass(1);
    }
    assert_eq!(times, [0, 5, 15, 35, 75, 155, 315, 615, 915]);

    let test = world.notifier.test(world.now, &id("shop/chat")).unwrap();
    world.notifier.finish(world.now, &test.ticket, Ok(()));
    assert_eq!(world.problem(), None);
    assert_eq!(world.texts(), [DOWN]);
}

#[test]
fn replacement_gets_undelivered_news_despite_late_answer_of_old_receiver() {
    let mut world = World::new();
    world.begin("/shop/db");
    let old = world.round().remove(0);
    world.put("shop/chat", NewTarget::default());
    assert_eq!(world.round().len(), 1);

    world.notifier.finish(world.now, &old.ticket, Ok(()));
    world.round();
    world.fail_over();
    assert_eq!(world.texts(), [DOWN]);
}

#[test]
fn target_waits_while_its_record_is_unreadable() {
    let mut world = World::new();
    let readable = world.store.clone();
    world.store.insert(settings_key(&id("shop/chat")), Vec::new());
    world.fail_over();
    world.begin("/shop/db");
    assert!(world.round().is_empty());
    assert_eq!(world.problem(), Some(TargetError::Unreadable.to_string()));

    world.notifier.reread(&readable);
    world.pass(60);
    assert_eq!(world.texts(), [DOWN]);
}

#[test]
fn target_outlives_its_author_but_gets_no_app_outside_the_group_of_its_role() {
    let mut world = World::new();
    world.authors.are_removed = true;
    world.begin("/shop/db");
    let foreign = Subject::new(SubjectKind::App, "/bank/db", "shop");
    world.journal.begin(world.now, "/bank/db", Note::new(foreign, Kind::Down, "reason"));

    assert_eq!(world.texts(), [DOWN]);
    assert_eq!(world.problem(), None);
}

#[test]
fn target_of_0_3_passes_to_its_role_unless_its_author_has_left() {
    for has_left in [false, true] {
        let mut world = World::new();
        let record = br#"{"url": "", "on": "failures", "author": "bob"}"#;
        world.store.insert("notify:target shop/chat".to_owned(), record.to_vec());
        world.authors.are_removed = has_left;
        world.fail_over();
        world.round();

        world.authors.are_removed = true;
        world.fail_over();
        world.begin("/shop/db");
        assert_eq!(world.texts().is_empty(), has_left);
    }
}

#[test]
fn restricted_target_gets_only_what_its_author_may_view() {
    let mut world = World::new();
    let mut settings = TargetSecrets::new(&id("shop/chat"), NewTarget::default(), None).unwrap();
    settings.restrict_to_author();
    world.notifier.put(world.now, id("shop/chat"), settings, &world.journal).unwrap();
    world.round();
    world.fail_over();

    world.begin(HIDDEN);
    world.begin("/shop/db");
    assert_eq!(world.texts(), [DOWN]);

    world.authors.are_removed = true;
    world.round();
    assert_eq!(world.problem(), Some(TargetError::AuthorDenied.to_string()));
}

#[test]
fn heartbeat_repeats_each_minute_unless_messages_keep_failing() {
    let mut world = World::new();
    world.put("ops", NewTarget { heartbeat: Some("monitor".to_owned()), ..NewTarget::default() });
    world.begin("/shop/db");

    let mut times = Vec::new();
    for second in 0..300 {
        for request in world.round() {
            if request.url == "monitor" {
                times.push(second);
            }
            let outcome = if second < 100 { Err("timeout".to_owned()) } else { Ok(()) };
            world.notifier.finish(world.now, &request.ticket, outcome);
        }
        world.pass(1);
    }
    assert_eq!(times, [0, 156, 216, 276]);
}

#[test]
fn problem_that_ends_before_its_message_keeps_its_next_command() {
    let mut world = World::new();
    world.journal.begin(world.now, "/shop/db", note("/shop/db", Kind::ReleaseFailed).hint("next"));
    world.end("/shop/db");
    assert_eq!(world.texts(), [format!("{DOWN}. Run `next`\nRESOLVED /shop/db: up")]);
}

#[test]
fn ended_problems_do_not_push_an_open_problem_out_of_the_text() {
    let mut world = World::new();
    for number in 1..ENTRIES_MAX {
        world.begin(&format!("/shop/{number}"));
        world.end(&format!("/shop/{number}"));
    }
    world.begin("/shop/db");
    assert!(world.texts()[0].starts_with(DOWN));
}

#[test]
fn wrong_clock_of_former_leader_delays_news_by_at_most_a_minute() {
    let mut world = World::new();
    world.begin("/shop/web");
    world.deliver();
    world.round();

    world.now.unix_ns /= 2;
    world.fail_over();
    world.begin("/shop/db");
    world.pass(60);
    assert_eq!(world.texts(), [DOWN]);
}

#[test]
fn message_of_read_only_term_names_the_full_disks() {
    let mut world = World::new();
    world.is_read_only = true;
    world.begin("/shop/db");
    assert!(world.texts()[0].starts_with(&format!("{DOWN}\nThe masters' disks are full")));
}

#[test]
fn role_has_limited_targets() {
    let mut world = World::new();
    for number in 1..ROLE_TARGETS_MAX {
        world.put(&format!("shop/{number}"), NewTarget::default());
    }

    let settings = TargetSecrets::new(&id("shop/more"), NewTarget::default(), None).unwrap();
    let refusal = world.notifier.put(world.now, id("shop/more"), settings, &world.journal);
    assert!(matches!(refusal, Err(TargetError::TooManyTargets(ROLE_TARGETS_MAX))));
    world.put("shop/chat", on_all());
    world.put("bank/chat", on_all());
}

#[test]
fn removal_leaves_no_record() {
    let mut world = World::new();
    world.put("shop/chat", on_all());
    world.notifier.remove(&id("shop/chat")).unwrap();
    world.round();
    assert!(world.store.is_empty());
}

#[test]
fn problem_that_begins_again_follows_its_earlier_end() {
    let mut world = World::new();
    world.journal.begin(world.now, "/shop/db", note("/shop/db", Kind::CrashLoop));
    world.end("/shop/db");
    world.begin("/shop/db");
    assert_eq!(world.texts(), [format!("{DOWN}\nRESOLVED /shop/db: up\n{DOWN}")]);
}

#[test]
fn failed_tests_do_not_stop_the_heartbeat() {
    let mut world = World::new();
    world.put("ops", NewTarget { heartbeat: Some("monitor".to_owned()), ..NewTarget::default() });
    for _ in 0..3 {
        world.pass(60);
        let test = world.notifier.test(world.now, &id("ops")).unwrap();
        world.notifier.finish(world.now, &test.ticket, Err("timeout".to_owned()));
    }
    assert!(world.round().iter().any(|request| request.url == "monitor"));
}
