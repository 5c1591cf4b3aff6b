//! Runs a [`Path`] through random sequences of faults, in virtual time.

use fastrand::Rng;

use super::{Answer, Path, PathFault, Size};

const SEEDS: u64 = 100;
const EPISODES: usize = 30;

/// The state of the peer and of the network.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Condition {
    Healthy,
    /// 30 % of the packets are lost in each direction.
    Lossy,
    /// The peer's answers are late, and this agent stalls.
    Busy,
    /// The peer's agent is stopped.
    Refusing,
    Broken(PathFault),
}

struct World {
    seed: u64,
    random: Rng,
    now_ms: u64,
    path: Path,
    /// The answers on their way, with their times of arrival.
    answers: Vec<(u64, Answer)>,
    next_refusal_ms: u64,
    probe_count: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            random: Rng::with_seed(seed),
            now_ms: 0,
            path: Path::new(0, None),
            answers: Vec::new(),
            next_refusal_ms: 0,
            probe_count: 0,
        }
    }

    /// Lets time pass. At each step, the verdict must be among the `allowed` verdicts.
    #[track_caller]
    fn run(&mut self, condition: Condition, duration_ms: u64, allowed: &[Option<PathFault>]) {
        let end_ms = self.now_ms + duration_ms;
        while self.path.poll_timeout().max(self.now_ms) <= end_ms {
            self.step(condition);
            let fault = self.path.fault(self.now_ms);
            assert!(allowed.contains(&fault), "seed {}: {fault:?} while {condition:?}", self.seed);
        }
        self.now_ms = self.now_ms.max(end_ms);
    }

    fn step(&mut self, condition: Condition) {
        self.now_ms = self.now_ms.max(self.path.poll_timeout()) + self.random.u64(..5);
        if condition == Condition::Busy && self.random.u8(..20) == 0 {
            self.now_ms += self.random.u64(..10_000);
        }

        let now_ms = self.now_ms;
        for (_, answer) in self.answers.extract_if(.., |(arrival_ms, _)| *arrival_ms <= now_ms) {
            self.path.handle_answer(answer);
        }
        if !matches!(condition, Condition::Refusing | Condition::Broken(PathFault::Silent)) {
            self.path.handle_probe(now_ms);
        }

        while let Some(size) = self.path.poll_probe(now_ms) {
            self.probe_count += 1;
            if let Some(answer) = self.answer(condition, size) {
                let delay_max_ms = if condition == Condition::Busy { 1400 } else { 40 };
                self.answers.push((now_ms + self.random.u64(..delay_max_ms), answer));
            }
        }
    }

    fn answer(&mut self, condition: Condition, size: Size) -> Option<Answer> {
        let is_echoed = match condition {
            Condition::Healthy | Condition::Busy => true,
            Condition::Lossy => self.random.u8(..100) < 49,
            Condition::Broken(PathFault::Mtu) => size == Size::Small,
            Condition::Refusing if self.next_refusal_ms <= self.now_ms => {
                self.next_refusal_ms = self.now_ms + 1000;
                return Some(Answer::Refusal);
            }
            Condition::Refusing | Condition::Broken(_) => false,
        };
        is_echoed.then_some(Answer::Echo(size))
    }

    #[track_caller]
    fn expect(&self, fault: Option<PathFault>, reported: Option<PathFault>) {
        let actual = (self.path.fault(self.now_ms), self.path.lasting_fault(self.now_ms));
        assert_eq!(actual, (fault, reported), "seed {}", self.seed);
    }

    fn break_and_repair(&mut self, kind: PathFault) {
        let broken = Condition::Broken(kind);
        let fault = Some(kind);
        let (deadline_ms, transitional) = match kind {
            PathFault::Silent => (2500, vec![None, fault]),
            PathFault::OneWay => (3000, vec![None, Some(PathFault::Silent), fault]),
            PathFault::Mtu => (9000, vec![None, fault]),
        };
        self.run(Condition::Healthy, 2000, &[None]);
        self.run(broken, deadline_ms, &transitional);
        self.expect(fault, None);

        // A restart of either agent must not bring the peer back into service.
        if self.random.bool() {
            self.path = Path::new(self.now_ms, fault);
        }
        self.run(broken, 14_000, &[fault]);
        self.expect(fault, None);
        if kind == PathFault::Mtu {
            self.run(Condition::Refusing, 10_000, &[fault]);
        }
        self.run(broken, 7000, &[fault]);
        self.expect(fault, fault);

        // The probes of a returning peer can arrive before its answers.
        let recovering = [fault, Some(PathFault::OneWay), None];
        self.run(Condition::Healthy, 1000, &recovering);
        assert_eq!(self.path.lasting_fault(self.now_ms), None, "seed {}", self.seed);
        self.run(Condition::Healthy, 1000, &recovering);
        self.expect(None, None);
    }
}

#[test]
fn finds_each_fault_in_time_and_raises_no_false_alarm() {
    let harmless = [Condition::Healthy, Condition::Lossy, Condition::Busy, Condition::Refusing];
    let faults = [PathFault::Silent, PathFault::OneWay, PathFault::Mtu];

    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..EPISODES {
            let condition = world.random.choice(harmless).unwrap();
            let duration_ms = world.random.u64(..120_000);
            world.run(condition, duration_ms, &[None]);

            if world.random.bool() {
                let fault = world.random.choice(faults).unwrap();
                world.break_and_repair(fault);
            }
        }
    }
}

#[test]
fn peer_without_echo_passes_until_its_kernel_is_silent() {
    let mut world = World::new(0);
    world.path = Path::new(0, Some(PathFault::Mtu));
    world.run(Condition::Refusing, 100_000, &[Some(PathFault::Mtu), None]);
    world.expect(None, None);

    world.run(Condition::Broken(PathFault::Silent), 16_000, &[None, Some(PathFault::Silent)]);
    world.expect(Some(PathFault::Silent), None);
}

#[test]
fn steady_peer_costs_about_two_probes_a_second() {
    for condition in [Condition::Healthy, Condition::Refusing, Condition::Broken(PathFault::Silent)]
    {
        let mut world = World::new(0);
        world.run(condition, 1_000_000, &[None, Some(PathFault::Silent)]);
        assert!(world.probe_count < 2300, "{} probes while {condition:?}", world.probe_count);
    }
}
