//! Random problems, receivers that fail or lose their answers, and failovers.

use std::collections::BTreeSet;

use mezzo_types::IdSource;

use super::*;
use crate::Ticket;
use crate::outbox::MESSAGE_INTERVAL;

const SEEDS: u64 = 50;
const FAULTY_SECONDS: u64 = 3000;
/// Covers the longest backoff, and the message after it.
const CALM_SECONDS: u64 = 400;
const APPS: [&str; 4] = ["/shop/db", "/shop/web", "/shop/job", "/bank/db"];

/// A receiver that drops repeated ids.
#[derive(Default)]
struct Receiver {
    ids: BTreeSet<String>,
    last_unix_ns: i64,
    entries: BTreeMap<String, Entry>,
}

impl Receiver {
    fn take(&mut self, now: Now, message: Message) {
        if !self.ids.insert(message.id) {
            return;
        }

        let pause = Duration::from_nanos(now.unix_ns.abs_diff(self.last_unix_ns));
        assert!(pause >= MESSAGE_INTERVAL, "two messages within {pause:?}");
        self.last_unix_ns = now.unix_ns;

        for entry in message.entries {
            let known = self.entries.insert(entry.id.clone(), entry.clone());
            assert!(known.is_none_or(|known| known.sequence < entry.sequence), "old news");
        }
    }
}

struct Answer {
    second: u64,
    ticket: Ticket,
    outcome: Result<(), String>,
}

fn simulate(seed: u64) {
    let mut random = IdSource::new([seed, 0]);
    let mut below = |bound: u64| random.next_u64() % bound;
    let mut world = World::new();
    world.put("ops", NewTarget::default());
    world.round();
    let mut receivers = BTreeMap::<TargetId, Receiver>::new();
    let mut answers = Vec::<Answer>::new();

    for second in 0..FAULTY_SECONDS + CALM_SECONDS {
        world.pass(1);
        for answer in answers.extract_if(.., |answer| answer.second <= second) {
            world.notifier.finish(world.now, &answer.ticket, answer.outcome);
        }

        let is_calm = second >= FAULTY_SECONDS;
        let app = format!("{}-{}", APPS[below(4) as usize], below(5));
        match below(100) {
            _ if is_calm => {}
            0..3 => world.begin(&app),
            3..12 => world.end(&app),
            12 => {
                answers.clear();
                world.fail_over();
            }
            _ => {}
        }

        for WebhookRequest { ticket, message, .. } in world.round() {
            let arrives = is_calm || below(2) == 0;
            if arrives {
                let receiver = receivers.entry(ticket.target.clone()).or_default();
                receiver.take(world.now, message.unwrap());
            }
            let is_answered = is_calm || (arrives && below(2) == 0);
            let outcome = if is_answered { Ok(()) } else { Err("timeout".to_owned()) };
            answers.push(Answer { second: second + below(10), ticket, outcome });
        }
    }

    // Each receiver knows the last state of each problem, and thus every end.
    for target in ["ops", "shop/chat"].map(id) {
        let entries = world.journal.after(0);
        let own = entries.filter(|entry| [None, entry.role.as_deref()].contains(&target.role()));
        let expected = BTreeMap::from_iter(own.map(|entry| (entry.id.clone(), entry.clone())));
        assert_eq!(receivers[&target].entries, expected);
    }
    assert_eq!(world.notifier.poll_timeout(), None);
}

#[test]
fn receivers_learn_each_problem_and_its_end_at_a_limited_rate() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        simulate(seed);
    }
}
