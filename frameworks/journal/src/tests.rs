use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::Now;

use crate::retention::{ROLE_ENTRIES_MAX, ROLE_PROBLEMS_MAX};
use crate::{Entry, Health, Journal, Kind, Note, Outages, Subject, SubjectKind};

type Records = BTreeMap<String, Vec<u8>>;

fn at(seconds: u64) -> Now {
    Now { mono_ns: 0, unix_ns: 1_798_761_600_000_000_000 }.advanced(Duration::from_secs(seconds))
}

fn note(role: &str, kind: Kind, summary: impl ToString) -> Note {
    Note::new(Subject::new(SubjectKind::App, "/web", role), kind, summary.to_string())
}

fn store(journal: &mut Journal, records: &mut Records) {
    for (key, value) in journal.take_changes() {
        records.remove(&key);
        records.extend(value.map(|value| (key, value)));
    }
}

fn entries(journal: &Journal) -> Vec<Entry> {
    journal.after(0).cloned().collect()
}

/// Never change this record: released versions have written it.
#[test]
fn record_keeps_its_form_and_unreadable_records_are_skipped() {
    let sample = r#"{"id":"apps-1798761600000","sequence":1798761609000,"firstTime":"2027-01-01T00:00:00Z","lastTime":"2027-01-01T00:00:00Z","count":1,"role":"shop","subject":{"kind":"app","name":"/web","role":"shop/a"},"kind":"crashLoop","summary":"a b","hint":"mezzo","author":"ann","problem":{"key":"k","beginSequence":1798761600000,"endTime":"2027-01-01T00:00:09Z","resolution":"removed"}}"#;
    let records = Records::from([
        ("journal:apps-1".to_owned(), "{".into()),
        ("journal:apps-1798761600000".to_owned(), sample.into()),
    ]);

    let mut journal = Journal::new("apps");
    let crash = note("shop/a", Kind::CrashLoop, "a\nb").hint("mezzo").author(Some("ann"));
    journal.begin(at(0), "k", crash);
    journal.end(at(9), "k", "removed");
    assert_eq!(entries(&Journal::restore("apps", &records)), entries(&journal));
}

#[test]
fn repeats_of_an_open_problem_are_neither_news_nor_a_write() {
    let mut journal = Journal::new("apps");
    journal.begin(at(0), "k", note("shop", Kind::Down, 0));
    journal.take_changes();
    let cursor = journal.sequence();

    for second in 1..1000 {
        journal.begin(at(second), "k", note("shop", Kind::Down, second));
        journal.repeat(at(second), "k");
    }
    assert_eq!((journal.sequence(), journal.has_unstored_news()), (cursor, false));
    assert_eq!((journal.take_changes().len(), entries(&journal)[0].count), (1, 1000));
}

#[test]
fn flood_displaces_neither_problems_nor_other_roles() {
    let mut journal = Journal::new("apps");
    let mut records = Records::new();
    journal.record(at(0), note("blog", Kind::Change, "scaled"));
    for number in 0..ROLE_PROBLEMS_MAX {
        journal.begin(at(0), &number.to_string(), note("shop", Kind::Down, number));
    }
    journal.end(at(1), "0", "removed");

    for number in 0..3 * ROLE_ENTRIES_MAX {
        journal.record(at(2), note(&format!("shop/{number}"), Kind::Change, number));
        store(&mut journal, &mut records);
    }
    assert_eq!(journal.open_problems().count(), ROLE_PROBLEMS_MAX - 1);
    assert_eq!(records.len(), ROLE_ENTRIES_MAX + ROLE_PROBLEMS_MAX);
    assert!(journal.after(0).any(|entry| entry.end_time().is_some()));
    assert_eq!(entries(&Journal::restore("apps", &records)), entries(&journal));

    for number in 0..20_000 {
        journal.record(at(3), note(&(number % 20).to_string(), Kind::Change, number));
    }
    assert!(journal.after(0).count() < 13_000);
    assert_eq!(entries(&journal)[0].summary, "scaled");
}

#[test]
fn outage_beyond_the_limit_is_announced_and_listed_when_there_is_room() {
    let mut journal = Journal::new("apps");
    for number in 0..ROLE_PROBLEMS_MAX {
        journal.begin(at(0), &number.to_string(), note("shop", Kind::Down, number));
    }

    let mut outages = Outages::restore(&journal);
    let mut due = Some(at(0));
    let mut review_when_due = |journal: &mut Journal| {
        let now = due.expect("the outage needs another review");
        let review = outages.review(now, "/web", Health::Down, journal);
        if let Some(kind) = review.problem {
            outages.report(now, note("shop", kind, "down"), journal);
        }
        due = review.wait.map(|wait| now.advanced(wait));
    };

    for _ in 0..3 {
        review_when_due(&mut journal);
    }
    assert_eq!(journal.open_problems().count(), ROLE_PROBLEMS_MAX + 1);
    assert!(journal.open_problem("overflow:apps:shop").is_some());

    for number in 0..ROLE_PROBLEMS_MAX {
        journal.end(at(100), &number.to_string(), "removed");
    }
    review_when_due(&mut journal);
    assert_eq!(Vec::from_iter(journal.open_problems().filter_map(Entry::key)), ["outage:/web"]);
}

#[test]
fn import_continues_after_a_failover_and_ignores_duplicates() {
    let mut services = Journal::new("services");
    let mut records = Records::new();
    let mut import_all = |services: &Journal| {
        let mut apps = Journal::restore("apps", &records);
        for entry in entries(services) {
            apps.import(at(5), entry);
        }
        store(&mut apps, &mut records);
        entries(&apps)
    };

    services.begin(at(0), "k", note("shop", Kind::Down, "down"));
    let begun = import_all(&services);
    assert_eq!(import_all(&services), begun);

    services.end(at(1), "k", "removed");
    let [ended] = &import_all(&services)[..] else { panic!("the end should replace the entry") };
    assert!(!ended.is_open() && ended.sequence > begun[0].sequence);
    assert_eq!(ended.problem.as_ref().unwrap().begin_sequence, begun[0].sequence);
}

/// Reviews an app with two instances each second for an hour, with a failover after half of the
/// time. Returns the seconds at which a problem began or ended.
fn news(health: impl Fn(u64) -> Health, crash: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
    let mut journal = Journal::new("apps");
    let mut outages = Outages::restore(&journal);
    let has_news = |&second: &u64| {
        if second == 1800 {
            outages = Outages::restore(&journal);
        }
        if let Some(index) = crash(second) {
            let note = note("shop", Kind::Crash, "crashed");
            outages.crashed(at(second), note, index.to_string(), 2, &mut journal);
        }

        let cursor = journal.sequence();
        if let Some(kind) = outages.review(at(second), "/web", health(second), &mut journal).problem
        {
            outages.report(at(second), note("shop", kind, "failing"), &mut journal);
        }
        journal.sequence() > cursor
    };
    (0..3600).filter(has_news).collect()
}

#[test]
fn outage_begins_after_its_grace_and_ends_after_a_recovery() {
    let until = |end, health| move |second| if second < end { health } else { Health::Up };
    assert!(news(until(14, Health::Down), |_| None).is_empty());
    assert!(news(until(290, Health::Starting), |_| None).is_empty());
    assert_eq!(news(until(2000, Health::Down), |_| None), [15, 2030]);
}

#[test]
fn flapping_app_stays_one_problem() {
    let flapping = |second| if second % 120 < 20 { Health::Down } else { Health::Up };
    assert_eq!(news(flapping, |_| None), [15, 50, 135]);
}

#[test]
fn crash_loop_needs_repeated_crashes_of_one_instance() {
    assert!(news(|_| Health::Up, Some).is_empty());

    let slow_loop = |second: u64| (second.is_multiple_of(100) && second <= 3000).then_some(0);
    assert_eq!(news(|_| Health::Up, slow_loop), [200, 3200]);
    assert_eq!(news(|_| Health::Degraded, slow_loop), [200]);
}

#[test]
fn partial_outage_begins_again_once_when_nothing_serves() {
    let then_down = |health| move |second| if second < 2000 { health } else { Health::Down };
    assert_eq!(news(then_down(Health::PartlyDown), |_| None), [15, 2015]);
    assert_eq!(news(then_down(Health::Degraded), |_| Some(0)), [2, 2015]);

    // A loop of all instances has never been partial.
    assert_eq!(news(then_down(Health::Degraded), |second| Some(second % 2)), [4]);
}
