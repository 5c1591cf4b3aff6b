//! Brings the apps of a snapshot back, in a project that has no apps.
//!
//! The apps are first defined without instances, so that the scheduler puts the volumes on agents
//! that suit them. They start once the volumes are restored. Both steps are ordinary requests to
//! `/apply`, with the caller's permissions.
//!
//! - Images keep their digests, because a tag may name another major version by now.
//! - A version of a secret that the role lacks becomes the latest version.
//! - An app whose volumes have no snapshot stays stopped. So do all apps after an interruption,
//!   until the command is repeated.
//! - Jobs that run only once, routes that the cluster refuses, privileged apps and apps without an
//!   image are left out.
//! - A copy has no routes, VIPs, service ports or schedule, and has its own segments. It lacks the
//!   apps that write to host paths or external volumes.

use std::collections::BTreeSet;
use std::mem::take;
use std::slice;

use mezzo_apps_compose::UNSTARTED_LABEL;
use mezzo_apps_model::api::{Apply, Deployment, DeploymentState, PREFIX, PlanSummary};
use mezzo_apps_model::built::built_image;
use mezzo_apps_model::{
    App, Container, Delivery, PathId, ProjectMount, VolumeAccess, VolumeKey, VolumeMode,
};
use mezzo_builds::BuiltImage;
use mezzo_types::SecretName;
use serde_json::{Value, json};

use super::selection::Renaming;
use crate::app::client::{Client, RequestError};
use crate::app::{progress, show};
use crate::output::failure::{Failure, note, warn};

/// The value of [`UNSTARTED_LABEL`] while an app waits for its restore.
const AWAITS_RESTORE: &str = "restore";

/// Returns whether an earlier restore has defined the app, and has ended before its start.
pub(super) fn awaits_restore(app: &App) -> bool {
    app.instances == 0 && app.labels.get(UNSTARTED_LABEL).is_some_and(|why| why == AWAITS_RESTORE)
}

pub(super) struct Definitions {
    apps: Vec<App>,
    /// One sentence for each difference from the stored definitions.
    remarks: Vec<String>,
}

impl Definitions {
    /// Adapts the apps from a snapshot. Each holder of the password can forge a snapshot, and the
    /// caller may be an administrator, so a snapshot chooses no group, role or privilege.
    pub fn new(stored: Vec<App>, renaming: &Renaming, role: &str) -> Result<Definitions, Failure> {
        let mut definitions = Definitions { apps: Vec::new(), remarks: Vec::new() };
        let is_copy = renaming.from != renaming.to;
        for mut app in stored {
            if !app.id.is_within(&renaming.from) || app.one_off().is_some() {
                continue;
            }

            if is_copy {
                rename(&mut app, renaming)?;
                definitions.separate(&mut app, &renaming.to);
            }
            role.clone_into(&mut app.role);
            pin_images(&mut app);
            move_built_images(&mut app);
            definitions.apps.push(app);
        }

        definitions.leave_out(|app| {
            if !is_confined(app) {
                let reason = "it is privileged or has no image; apply your own definition";
                return Some(reason.to_owned());
            }
            let shared = if is_copy { outside_data(app) } else { None };
            shared.map(|name| format!("it would write to {name}, which belongs to the original"))
        });
        Ok(definitions)
    }

    /// Removes the settings by which a copy would get the traffic of its original.
    fn separate(&mut self, app: &mut App, project: &PathId) {
        let label_count = app.labels.len();
        app.labels.retain(|key, _| !key.starts_with("HAPROXY_") && !key.starts_with("traefik."));
        if !take(&mut app.mezzo.routes).is_empty() || app.labels.len() < label_count {
            self.remarks.push(format!("{} is a copy, and starts without its routes", app.id));
        }
        if app.mezzo.backup.take().is_some() {
            self.remarks.push(format!("{} is a copy, and has no schedule of backups", app.id));
        }

        // In a common segment, a name such as `db` would lead to both projects.
        let own_segment = |segment: String| format!("{}_{segment}", project.safe_name());
        let settings = &mut app.mezzo;
        settings.segments = take(&mut settings.segments).into_iter().map(own_segment).collect();
        for (segment, names) in take(&mut settings.segment_names) {
            settings.segment_names.insert(own_segment(segment), names);
        }

        app.remove_vips();
        if !app.require_ports {
            for port in app.service_ports_mut() {
                *port = 0;
            }
        }
    }

    /// Drops the apps that `is_wanted` rejects.
    pub fn retain(&mut self, is_wanted: impl Fn(&App) -> bool) {
        let dropped = self.apps.extract_if(.., |app| !is_wanted(app)).map(|app| app.id);
        let dropped = BTreeSet::from_iter(dropped);
        for app in &mut self.apps {
            app.dependencies.retain(|id| !dropped.contains(id));
            app.mezzo.await_only_start.retain(|id| !dropped.contains(id));
        }
    }

    /// Drops the apps for which `objection` gives a reason, and says so.
    fn leave_out(&mut self, objection: impl Fn(&App) -> Option<String>) {
        for app in &self.apps {
            if let Some(reason) = objection(app) {
                self.remarks.push(format!("{} is left out, because {reason}", app.id));
            }
        }
        self.retain(|app| objection(app).is_none());
    }

    /// Keeps the apps from starting on empty volumes, and the jobs from repeating their only run.
    /// `has_data` tells whether an owner will have the volume with this name and index.
    pub fn hold_back(&mut self, has_data: impl Fn(&PathId, &str, Option<u32>) -> bool) {
        self.leave_out(|app| {
            let job = app.mezzo.job.as_ref()?;
            if job.runs_when_created() {
                return Some("the job would run again".to_owned());
            }
            missing_volume(app, &has_data).map(|name| format!("its volume {name} is not restored"))
        });

        for app in self.apps.iter_mut().filter(|app| app.instances > 0) {
            if let Some(name) = missing_volume(app, &has_data) {
                self.remarks.push(format!(
                    "{id} stays stopped, because its volume {name} is not restored; `mezzo app \
                     scale {id} {count}` starts it with an empty volume",
                    id = app.id,
                    count = app.instances,
                ));
                app.instances = 0;
            }
        }
    }

    /// Fits the definitions to this cluster. Fails if the scheduler would refuse them.
    pub async fn check(&mut self, client: &Client) -> Result<(), Failure> {
        self.unpin_missing_secrets(client).await?;
        match self.try_out(client).await {
            Err(error) if !error.is_temporary() => self.drop_refused_routes(client).await,
            answer => Ok(answer?),
        }
    }

    /// A new cluster numbers the versions of its secrets anew.
    async fn unpin_missing_secrets(&mut self, client: &Client) -> Result<(), Failure> {
        let master = client.global.connect().await?;
        for App { role, secrets, mezzo, .. } in &mut self.apps {
            let certificates = mezzo.routes.iter_mut().flat_map(|route| &mut route.certificate);
            let sources = secrets.values_mut().map(|secret| &mut secret.source);
            for reference in sources.chain(certificates) {
                if let Ok(SecretName { name, version: Some(_) }) = reference.parse()
                    && master.find_secrets(role, slice::from_ref(reference)).await?.versions == [0]
                {
                    *reference = name;
                }
            }
        }
        Ok(())
    }

    /// Adds the routes one by one, because a refusal does not identify its route's app.
    async fn drop_refused_routes(&mut self, client: &Client) -> Result<(), Failure> {
        let routes = Vec::from_iter(self.apps.iter_mut().map(|app| take(&mut app.mezzo.routes)));
        self.try_out(client).await?;

        for (position, routes) in routes.into_iter().enumerate() {
            for route in routes {
                let remark = format!("{} starts without the route {route}", self.apps[position].id);
                self.apps[position].mezzo.routes.push(route);
                match self.try_out(client).await {
                    Err(error) if !error.is_temporary() => {
                        self.apps[position].mezzo.routes.pop();
                        self.remarks.push(format!("{remark}: {}", reason(error)));
                    }
                    answer => answer?,
                }
            }
        }
        Ok(())
    }

    async fn try_out(&self, client: &Client) -> Result<(), RequestError> {
        let request = Apply { dry_run: true, ..request(self.apps.iter().cloned()) };
        client.submit(&format!("{PREFIX}/apply"), request).await.map(drop)
    }

    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }

    pub fn announce(&self) {
        for app in &self.apps {
            note(&format!("{}: create from its stored definition", app.id));
        }
        for remark in &self.remarks {
            warn(remark);
        }
    }

    /// Defines the apps without instances. Omits the jobs, which would run.
    pub async fn define(&self, client: &Client) -> Result<(), Failure> {
        let mut apps = self.apps.clone();
        apps.retain(|app| app.mezzo.job.is_none());
        for app in &mut apps {
            app.instances = 0;
            app.labels.insert(UNSTARTED_LABEL.to_owned(), AWAITS_RESTORE.to_owned());
        }

        if apps.is_empty() {
            return Ok(());
        }
        let plan = client.submit(&format!("{PREFIX}/apply"), request(apps)).await?;
        let Some(id) = plan.deployment_id else { return Ok(()) };

        progress::watch(client, async |client| {
            let deployment: Deployment = client.get(&format!("{PREFIX}/deployments/{id}")).await?;
            Ok((deployment.state != DeploymentState::Running).then_some(()))
        })
        .await
    }

    pub async fn start(self, client: &Client) -> Result<PlanSummary, Failure> {
        // A rollback would leave the apps without instances.
        let request = Apply { pause_on_failure: true, ..request(self.apps) };
        Ok(client.submit(&format!("{PREFIX}/apply"), request).await?)
    }
}

fn request(apps: impl IntoIterator<Item = App>) -> Apply {
    let apps = Vec::from_iter(apps);
    let saved_images = apps.iter().filter_map(|app| app.declared_image().cloned());

    let definitions = apps.iter().map(|app| {
        let mut fields = show::own_fields(app);
        fields["defaulted"] = json!(app.defaulted);
        // The scheduler derives these checks from `mezzo.healthcheck`, which they would replace.
        if app.mezzo.healthcheck.is_some() {
            fields["healthChecks"] = Value::Null;
        }
        fields
    });

    let message = Some("restored from a backup".to_owned());
    Apply {
        definition: definitions.collect(),
        message,
        saved_images: Some(saved_images.collect()),
        ..Apply::default()
    }
}

fn reason(error: RequestError) -> String {
    match error {
        RequestError::Refused(_, refusal) if !refusal.details.is_empty() => {
            Vec::from_iter(refusal.details.into_iter().flat_map(|detail| detail.errors)).join("; ")
        }
        other => Failure::from(other).without_hint(),
    }
}

fn rename(app: &mut App, renaming: &Renaming) -> Result<(), Failure> {
    app.id = renaming.apply(&app.id)?;
    for ids in [&mut app.dependencies, &mut app.mezzo.await_only_start] {
        *ids = ids.iter().map(|id| renaming.apply(id)).collect::<Result<_, _>>()?;
    }
    Ok(())
}

/// A tag may name another major version by now, which cannot read the data.
fn pin_images(app: &mut App) {
    let digests = take(&mut app.image_digests);
    let docker = app.container.iter_mut().flat_map(|container| &mut container.docker);
    let of_pod = app.containers.iter_mut().flat_map(|container| &mut container.image);

    for name in docker.map(|docker| &mut docker.image).chain(of_pod.map(|image| &mut image.id)) {
        if let Some(Some(digest)) = digests.get(name) {
            *name = format!("{name}@{digest}");
        }
    }
}

/// Gives the built images the app's role, which cannot use the images of the snapshot's role. The
/// app then waits for a build of its own.
fn move_built_images(app: &mut App) {
    let mut names = Vec::new();
    if let Some(Container { docker, volumes, .. }) = &mut app.container {
        names.extend(docker.iter_mut().map(|docker| &mut docker.image));
        names.extend(volumes.iter_mut().flat_map(|volume| &mut volume.image));
    }
    let of_pod = app.containers.iter_mut().flat_map(|container| &mut container.image);
    names.extend(of_pod.map(|image| &mut image.id));
    let declared = app.mezzo.image_volumes.iter_mut().flat_map(|settings| &mut settings.declared);
    names.extend(declared.map(|declared| &mut declared.image));

    for name in names {
        if let Some(image) = built_image(name)
            && let Ok(moved) = BuiltImage::new(&app.role, image.name(), image.digest())
        {
            *name = moved.to_string();
        }
    }
}

/// Returns whether the app has no privileges on its agent's machine.
fn is_confined(app: &App) -> bool {
    let confines = |app: &App| {
        let request = app.container_request();
        request.is_ok_and(|request| request.has_user_namespace() && !request.is_root_equivalent())
    };
    if app.is_pod() { app.container_apps().all(|app| confines(&app)) } else { confines(app) }
}

/// Names data outside the project's volumes that the app can change.
fn outside_data(app: &App) -> Option<String> {
    let mut external = app.plugin_volumes().into_iter();
    if let Some(volume) = external.find(|volume| volume.access != VolumeAccess::Reader) {
        return Some(volume.name);
    }

    let mut writable = app.volumes().iter().filter(|volume| volume.mode == Some(VolumeMode::Rw));
    writable.find_map(|volume| {
        let path = volume.host_path.clone().filter(|path| path.starts_with('/'));
        path.or_else(|| Some(volume.external.as_ref()?.name.clone()))
    })
}

/// Names a volume with which an instance would start empty.
fn missing_volume(
    app: &App,
    has_data: impl Fn(&PathId, &str, Option<u32>) -> bool,
) -> Option<String> {
    // The definition itself fills such a volume.
    let is_delivered = |mount: &&ProjectMount| mount.delivery.iter().any(Delivery::has_content);

    (0..app.index_count()).find_map(|index| {
        let mounts = app.mounts().iter().filter(|mount| !is_delivered(mount));
        let own = app.persistent_volumes().map(|(name, _)| VolumeKey {
            project: app.id.clone(),
            name: name.clone(),
            index: Some(index),
        });
        let mut keys = mounts.map(|mount| app.volume_key(mount, index)).chain(own);
        keys.find(|key| !has_data(&key.project, &key.name, key.index)).map(|key| key.to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives an image to each app that has no container.
    fn restored(mut stored: Value, target: &str) -> Definitions {
        for app in stored.as_array_mut().unwrap() {
            if app["container"].is_null() {
                app["container"] = json!({ "docker": { "image": "postgres" } });
            }
        }

        let [from, to] = ["/shop", target].map(|id| id.parse::<PathId>().unwrap());
        Definitions::new(serde_json::from_value(stored).unwrap(), &Renaming { from, to }, "team")
            .unwrap()
    }

    #[test]
    fn built_images_get_the_role_of_the_restored_app() {
        let [saved, own] =
            ["old", "team"].map(|role| format!("mezzo://{role}/web@sha256:{:064}", 1));
        let stored = json!([{
            "id": "/shop/web",
            "container": {
                "docker": { "image": saved },
                "volumes": [{ "containerPath": "/etc/site", "image": saved, "mode": "RO" }],
            },
            "mezzo": { "imageVolumes": { "declared": { "image": saved, "paths": [] } } },
        }]);

        let request = request(restored(stored, "/shop").apps);

        assert!(!request.definition.to_string().contains(&saved), "{}", request.definition);
        assert_eq!(request.saved_images.unwrap()[0].image, own);
    }

    #[test]
    fn copy_shares_no_address_with_its_original() {
        let stored = json!([{
            "id": "/shop/web",
            "dependencies": ["/shop/db", "/mail"],
            "labels": { "HAPROXY_0_VHOST": "shop.test" },
            "portDefinitions": [{ "port": 10001, "labels": { "VIP_0": "/web:80" } }],
            "mezzo": {
                "routes": [{ "host": "shop.test" }],
                "segments": ["shop_default"],
                "segmentNames": { "shop_default": ["web"] },
            },
        }]);

        let copy = restored(stored.clone(), "/copy").apps.remove(0);
        let same = restored(stored, "/shop").apps.remove(0);

        assert_eq!(
            json!([&copy.id, &copy.dependencies]),
            json!(["/copy/web", ["/copy/db", "/mail"]])
        );
        assert!(copy.mezzo.routes.is_empty() && copy.labels.is_empty());
        assert!(copy.ports().all(|port| port.service_port == 0 && port.labels.is_empty()));
        assert!(copy.mezzo.segments.is_disjoint(&same.mezzo.segments));
        assert!(copy.mezzo.segment_names.keys().eq(&copy.mezzo.segments));
        assert_eq!(same.mezzo.routes.len(), 1);
    }

    #[test]
    fn copy_must_not_write_to_a_path_of_the_agent() {
        let volume = json!({ "containerPath": "/data", "hostPath": "/srv/shop", "mode": "RW" });
        let container = json!({ "docker": { "image": "postgres" }, "volumes": [volume] });
        let stored = json!([{ "id": "/shop/db", "container": container }]);

        assert!(!restored(stored.clone(), "/shop").is_empty());
        assert!(restored(stored, "/copy").is_empty());
    }

    #[test]
    fn snapshot_chooses_the_image_but_no_group_role_or_privilege() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let stored = json!([
            { "id": "/admin/shell" },
            { "id": "/shop/host", "container": {} },
            { "id": "/shop/root", "container": { "docker": { "image": "a", "privileged": true } } },
            { "id": "/shop/db", "role": "admin", "imageDigests": { "postgres": digest } },
        ]);

        let [app] = &restored(stored, "/shop").apps[..] else { panic!("one app") };

        assert_eq!((app.id.as_str(), &*app.role), ("/shop/db", "team"));
        assert_eq!(app.image(), Some(&*format!("postgres@{digest}")));
    }

    #[test]
    fn nothing_starts_on_an_empty_volume_or_repeats_a_single_run() {
        let mounts = |name| json!({ "volumes": [{ "name": name, "path": "/data" }] });
        let stored = json!([
            { "id": "/shop/db", "mezzo": mounts("saved"), "dependencies": ["/shop/seed"] },
            { "id": "/shop/files", "mezzo": mounts("lost") },
            { "id": "/shop/seed", "mezzo": { "job": {} } },
        ]);
        let mut definitions = restored(stored, "/shop");

        definitions.hold_back(|_, name, _| name == "saved");

        let apps = definitions.apps.iter().map(|app| (app.id.as_str(), app.instances));
        assert_eq!(Vec::from_iter(apps), [("/shop/db", 1), ("/shop/files", 0)]);
        assert!(definitions.apps[0].dependencies.is_empty());
    }
}
