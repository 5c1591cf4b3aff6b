//! The part of the simulation in which two roles compete for hosts and TCP ports.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::{Change, Claim, Command};
use mezzo_apps_model::Timestamp;
use serde_json::json;

use crate::claims::{DAY, free, site};
use crate::names::refusal;
use crate::routes::allow;
use crate::simulation::pick;
use crate::world::{World, id};

const ROLES: [&str; 2] = ["bank", "shop"];
const ROUTES: [&str; 7] = ["a", "https://a/path", "tls://a", "b", "c", "d", "tcp://:1"];
const ACTIONS: usize = 16;

/// The latest route that was seen for a claim.
struct Sighting {
    role: String,
    route: String,
    time: Timestamp,
}

/// An observer that derives the owners from the routes alone.
#[derive(Default)]
pub struct SameIndex {
    sightings: BTreeMap<String, Sighting>,
}

impl SameIndex {
    pub fn compete(&mut self, world: &mut World) {
        allow(world, "1");
        for _ in 0..ACTIONS {
            match world.below(8) {
                0 => {
                    let days = pick(world, &[3, 4, 7]);
                    world.clock_error += days * DAY;
                    world.fail_over();
                }
                1 => {
                    let name = pick(world, &["a", ":1"]);
                    if free(world, name, false).is_ok() {
                        self.sightings.remove(name);
                    }
                }
                action => {
                    world.crash_after = (action == 2).then(|| world.below(4));
                    request(world);
                    world.crash_after = None;
                }
            }
            self.observe(world);
        }

        for Sighting { role, route, .. } in self.sightings.values() {
            assert_eq!(refusal(world, site(role, &[route.as_str()])), "", "claims-return");
        }
    }

    fn observe(&mut self, world: &World) {
        let time = Timestamp::from(world.now());
        self.sightings.retain(|_, sighting| time.since(sighting.time) < 7 * DAY);
        let routes = world.scheduler.catalog().all_routes();
        for (app, route) in routes.filter(|(app, _)| ROLES.contains(&app.role.as_str())) {
            let sighting = Sighting { role: app.role.clone(), route: route.to_string(), time };
            let earlier = self.sightings.insert(Claim::of(route).to_string(), sighting);
            assert!(earlier.is_none_or(|seen| seen.role == app.role), "claims-stay: {route}");
        }

        let seen = self.sightings.iter().map(|(name, seen)| (name.clone(), seen.role.clone()));
        let listed = world.scheduler.claims().map(|claim| (claim.name, claim.role));
        let listed = listed.filter(|(_, role)| ROLES.contains(&role.as_str()));
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(seen), "claims-stay");
    }
}

/// Makes a random request, which the scheduler may refuse.
fn request(world: &mut World) {
    let role = pick(world, &ROLES);
    let group = id(&format!("/{role}"));
    let app = id(&format!("/{role}/web"));
    let deployment = world.scheduler.deployment_of(&app).map(|running| running.plan().id);
    let oldest = world.scheduler.catalog().versions(&app).last();

    let change = match (world.below(12), deployment, oldest) {
        (0, Some(deployment), _) => {
            _ = world.execute(Command::Cancel(deployment));
            return;
        }
        (1, Some(deployment), _) => Change::RollBack(deployment),
        (2, _, Some(version)) => Change::RollBackApp(app, Some(version)),
        (3, _, Some(version)) => Change::RevertGroup(group, version),
        (4, _, Some(_)) => Change::RemoveApp(app),
        (5, _, Some(_)) => Change::RemoveGroup(group),
        _ => {
            let mut definition = site(role, &[pick(world, &ROUTES)]);
            // These roles get no offers, so a deployment with an instance keeps running.
            definition["instances"] = json!(world.below(2));
            world.define(&[definition])
        }
    };
    _ = world.try_change(change, true);
}
