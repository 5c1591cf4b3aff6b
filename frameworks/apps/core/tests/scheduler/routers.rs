//! A router in front of [`WEB`], and its visitors. The command of a task chooses its responses:
//!
//! | Command | Response |
//! |---|---|
//! | `500`, `503` | That status |
//! | `mostly` | 500, except for every twentieth request |
//! | `rarely` | 500 for every tenth request |
//! | `warm` | 503 for its first 20 s, and then as `bug` |
//! | `v1` | 503 until [`Router::old_warm_up_end`] |
//! | `late` | 500 after its first 20 s |
//! | `index` | 500, except on the route's own path |
//! | `front` | 500 on the route's own path |
//! | `bug` | 500 on [`BUGGY_PATH`] |
//! | any other | 200 |

use mezzo_apps_core::{Input, Instance};
use mezzo_apps_model::routing::{Counts, Responses, Sample};
use mezzo_apps_model::{PathId, Timestamp};

use crate::world::{World, id};

pub const WEB: &str = "/shop/web";
pub const BUGGY_PATH: u8 = 7;
const TICK_MS: u64 = 100;

#[derive(Clone, Default)]
pub struct Router {
    /// The paths that visitors ask each release for, each with its requests per second.
    pub visitors: Vec<(u8, u64)>,
    /// Requests per second for [`BUGGY_PATH`] that reach only the new release.
    pub stray_requests: u64,
    /// True if all releases answer their route's own path with 404, unless they fail.
    pub lacks_index: bool,
    pub is_database_down: bool,
    pub is_silent: bool,
    pub old_warm_up_end: Option<Timestamp>,
    /// The pause between two visitors, who then come one by one.
    pub pause_seconds: Option<u64>,
    /// The releases that had backends at the last tick.
    pub served: [Option<Timestamp>; 2],
    pub request_count: u64,
}

impl Router {
    pub fn with(visitors: &[(u8, u64)]) -> Router {
        Router { visitors: visitors.to_vec(), ..Router::default() }
    }

    /// Tells the scheduler that the router exists, and what its visitors have got so far.
    pub fn connect(&self, world: &mut World) {
        let requests = 10 * self.visitors.iter().map(|(_, rate)| rate).sum::<u64>();
        let requests = self.pause_seconds.map_or(requests, |pause| 15 / pause);
        world.traffic = Some(Counts::of(if self.is_database_down { 500 } else { 200 }, requests));
    }

    /// Reports each second, and at once when a release gets its first backend.
    pub fn run(&mut self, world: &mut World, seconds: f64) {
        for _ in 0..(seconds * 1000.0) as u64 / TICK_MS {
            self.report(world, &id(WEB));
            world.run(TICK_MS as f64 / 1000.0);
        }
    }

    fn report(&mut self, world: &mut World, app: &PathId) {
        let (Some(releases), false) = (world.scheduler.compared(app), self.is_silent) else {
            self.served = [None; 2];
            return;
        };

        let is_due = world.cluster.now_ms % 1000 < TICK_MS;
        let [old, new] = [0, 1].map(|side| {
            let mut backends = world.scheduler.backends(app);
            let backend = backends.find(|own| own.app.config_version() == releases[side]);
            let served = backend.map(|_| releases[side]);
            let is_first = std::mem::replace(&mut self.served[side], served) != served;

            let mut responses = Responses::default();
            if let Some(backend) = backend
                && (is_due || is_first)
            {
                let time = world.now().into();
                responses.add_get(self.status(backend, Responses::ROUTE_PATH, time));
                if is_due {
                    self.visit(backend, side == 1, time, &mut responses);
                }
            }
            responses
        });

        if !old.is_empty() || !new.is_empty() {
            let sample = Sample { app: app.into(), release: releases[1].unix_ms(), old, new };
            world.deliver(Input::Responses(app.clone(), sample));
        }
    }

    fn visit(&mut self, backend: &Instance, is_new: bool, time: Timestamp, into: &mut Responses) {
        if let Some(pause) = self.pause_seconds {
            let second = time.unix_ms().unsigned_abs() / 1000;
            if second.is_multiple_of(pause) {
                let (path, _) = self.visitors[(second / pause) as usize % self.visitors.len()];
                into.add_visits(path, self.status(backend, path, time), 1);
            }
            return;
        }

        let stray = is_new.then_some((BUGGY_PATH, self.stray_requests));
        for (path, rate) in self.visitors.clone().into_iter().chain(stray) {
            for _ in 0..rate {
                into.add_visits(path, self.status(backend, path, time), 1);
            }
        }
    }

    fn status(&mut self, backend: &Instance, path: u8, time: Timestamp) -> u16 {
        self.request_count += 1;
        let is_young = time.since(backend.task.staged_at).as_secs() < 20;
        let is_index = path == Responses::ROUTE_PATH;

        match backend.app.cmd.as_deref().unwrap() {
            _ if self.is_database_down => 500,
            "500" => 500,
            "503" => 503,
            "mostly" if !self.request_count.is_multiple_of(20) => 500,
            "rarely" if self.request_count.is_multiple_of(10) => 500,
            "warm" if is_young => 503,
            "v1" if Some(time) < self.old_warm_up_end => 503,
            "late" if !is_young => 500,
            "index" if !is_index => 500,
            "front" if is_index => 500,
            "bug" | "warm" if path == BUGGY_PATH => 500,
            _ if is_index && self.lacks_index => 404,
            _ => 200,
        }
    }
}
