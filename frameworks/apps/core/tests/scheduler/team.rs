//! A team that deploys a project at random, while tags move and the registry fails.
//!
//! - `whole-return`: after a failed release, each app has the release that last worked, or the
//!   return names the app.
//! - `one-digest`: all running instances of a release have one digest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_core::{Change, Request, Source};
use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::project::{Outcome, Release, ReleaseKind};
use mezzo_apps_model::{App, PathId};
use serde_json::{Value, json};

use crate::images::with_image;
use crate::projects::{database, file, migration, release, releases, service, site};
use crate::registry::push_of;
use crate::simulation::pick;
use crate::world::{World, by_ann, id};

const TAGS: [&str; 3] = ["shop:1", "shop:2", "shop:latest"];

#[derive(Default)]
pub struct Team {
    /// The definitions after the last success, if only files have followed it.
    baseline: Option<BTreeMap<PathId, Arc<App>>>,
}

impl Team {
    /// Applies a file that works in a healthy cluster.
    pub fn deploy_working_file(&mut self, world: &mut World) {
        world.registry.is_down = false;
        let mut apps = draw_file(world, &[&format!("v{}", world.cluster.now_ms)]);
        apps[0] = migration("exit", world.cluster.now_ms as usize);
        release(world, &apps);

        assert_eq!(releases(world)[0].outcome, Outcome::Succeeded, "{:#?}", releases(world));
        assert!(releases(world).iter().all(|release| release.outcome != Outcome::Running));
        for app in &apps[1..] {
            let commands = BTreeSet::from_iter(world.commands(app["id"].as_str().unwrap()));
            assert_eq!(json!(commands), json!([app["cmd"]]));
        }

        let catalog = world.scheduler.catalog();
        let serves = |app: &&PathId| catalog.published_routes(app).next().is_some();
        assert_eq!(
            (definitions(world).len(), definitions(world).keys().filter(serves).count()),
            (apps.len(), 1)
        );
        self.check(world);
    }

    pub fn act(&mut self, world: &mut World) {
        let pull = (world.below(4) == 0).then(BTreeSet::new);
        let (change, request) = match world.below(12) {
            0 | 1 => {
                let tag = pick(world, &TAGS);
                return world.registry.push(tag);
            }
            2 | 3 => return world.registry.is_down = world.below(2) == 0,
            4 => (Change::Restart(vec![id("/shop")]), Request { pull, ..by_ann(Source::Command) }),
            5 => {
                let with_data = world.below(2) == 0;
                (
                    Change::RollBackProject { id: id("/shop"), release: None, with_data },
                    by_ann(Source::Command),
                )
            }
            6 => {
                let command = RunCommand { command: vec!["check".into()], ..RunCommand::default() };
                (Change::Run(id("/shop/worker"), command), Request::default())
            }
            _ => {
                let apps = draw_file(world, &["v1", "v1", "v2", "v2", "v3", "v3", "crash", "hang"]);
                (file(world, &apps), Request { pull, ..by_ann(Source::File) })
            }
        };

        let force = world.below(2) == 0;
        if matches!(change, Change::Restart(_)) {
            self.baseline = None;
        }
        _ = world.request(change, request, force);
        self.check(world);
    }

    pub fn check(&mut self, world: &World) {
        check_digests(world);

        let last = releases(world).remove(0);
        // An app that stays can return to its own stable release, right after its project.
        if last.kind != ReleaseKind::Apply
            && let Some(baseline) = self.baseline.take()
            && last.returns_to.is_some()
            && last.author.is_none()
        {
            check_return(&last, &baseline, &definitions(world));
        }
        if last.outcome == Outcome::Succeeded && last.kind == ReleaseKind::Apply {
            self.baseline = Some(definitions(world));
        }
    }
}

fn draw_file(world: &mut World, commands: &[&str]) -> Vec<Value> {
    let mut web = site(pick(world, &["web", "web", "next"]), pick(world, commands));
    web["dependencies"] = json!(["/shop/migrate", "/shop/db"]);
    web["instances"] = json!(1 + world.below(3));
    let mut worker = service("worker", pick(world, commands), &["migrate"]);
    worker["instances"] = json!(1 + world.below(3));

    let mut apps = vec![migration(pick(world, &["exit", "exit", "exit", "crash"]), world.below(3))];
    for app in [web, worker, database(pick(world, commands), &[])] {
        apps.push(with_image(app, pick(world, &TAGS)));
    }
    apps
}

fn definitions(world: &World) -> BTreeMap<PathId, Arc<App>> {
    let apps = world.scheduler.catalog().apps(&id("/shop")).filter(|app| app.one_off().is_none());
    apps.map(|app| (app.id.clone(), app.clone())).collect()
}

fn check_return(
    back: &Release,
    before: &BTreeMap<PathId, Arc<App>>,
    now: &BTreeMap<PathId, Arc<App>>,
) {
    for id in before.keys().chain(now.keys()) {
        let has_returned = match (before.get(id), now.get(id)) {
            (Some(old), Some(new)) => old.same_release(new) && old.mezzo.routes == new.mezzo.routes,
            (Some(_), None) => false,
            (None, _) => back.apps.get(id).is_some_and(|app| app.after.is_none()),
        };
        let may_stay = ["/shop/db", "/shop/migrate"].contains(&id.as_str());
        assert!(
            has_returned || (may_stay && back.stayed.contains_key(id)),
            "whole-return: {id} in {back:#?}"
        );
    }
}

fn check_digests(world: &World) {
    let mut pushes = BTreeMap::new();
    for instance in world.scheduler.all_instances().filter(|found| found.app.image().is_some()) {
        if instance.task.started_at.is_some()
            && !instance.task.stopping
            && let Some(task) = world.cluster.tasks.get(instance.task_id().as_str())
        {
            let push = push_of(task.clone());
            let first =
                pushes.entry((&instance.id.app, instance.app.config_version())).or_insert(push);
            assert_eq!(*first, push, "one-digest: {}", task.id);
        }
    }
}
