//! The images that a Compose file needs from the cluster's builds.
//!
//! In a dry run, a missing image is named `NAME@unbuilt`, and the plan assumes the `VOLUME` and
//! `HEALTHCHECK` of the service's previous image. A lost image is built again, unless the agent of
//! the service's volumes is away, because no new instance could start.

use std::collections::BTreeMap;

use mezzo_apps_compose::{ImageSource, Options, PlannedImage, Translation};
use mezzo_apps_model::api::{Apply, PREFIX};
use mezzo_apps_model::{App, AppDefinition, PathId, unbuilt_image};
use mezzo_builds::BuiltImage;
use mezzo_sdk::{ImageError, v1};

use crate::app::builds::Sources;
use crate::app::client::Client;
use crate::app::defaults::Defaults;
use crate::output::failure::{Failure, note};

/// The images of one apply.
#[derive(Default)]
pub(super) struct ProjectImages(Vec<RoleImage>);

/// A planned image, for those of its services that have the same role.
struct RoleImage {
    planned: PlannedImage,
    role: String,
    sources: Sources,
    /// The image of each service, or `None` until the build. Services can differ, because each
    /// service keeps its image while the sources are unchanged.
    by_service: BTreeMap<PathId, Option<BuiltImage>>,
}

impl ProjectImages {
    /// Reads all sources, and looks up the images that exist. Builds nothing.
    pub(super) async fn find(
        client: &Client,
        translation: &Translation,
        stored: &[App],
    ) -> Result<ProjectImages, Failure> {
        let mut images = Vec::new();
        for planned in &translation.images {
            let mut by_role: BTreeMap<String, Vec<&PathId>> = BTreeMap::new();
            for service in planned.services() {
                let role = role_of(client, translation, stored, service).await?;
                by_role.entry(role).or_default().push(service);
            }

            for (role, services) in by_role {
                images.push(RoleImage::find(client, planned, role, &services).await?);
            }
        }
        Ok(ProjectImages(images))
    }

    pub(super) fn are_built(&self) -> bool {
        self.0.iter().all(RoleImage::is_built)
    }

    /// Builds the missing images one after another, and stops at the first failure.
    pub(super) async fn build(&mut self, client: &Client) -> Result<(), Failure> {
        for image in self.0.iter_mut().filter(|image| !image.is_built()) {
            note(&format!("uploading {}", image.describe()));
            let built = image.sources.build(client, &image.role).await;
            let built = built.map_err(|failure| failure.context("nothing was deployed"))?;

            for own in image.by_service.values_mut() {
                own.get_or_insert_with(|| built.clone());
            }
        }
        Ok(())
    }

    /// Writes the names of the existing images into the definitions.
    pub(super) fn insert_into(&self, translation: &mut Translation) {
        for image in &self.0 {
            for (service, built) in &image.by_service {
                if let Some(built) = built {
                    translation.use_image(&image.planned, service, &built.to_string());
                }
            }
        }
    }

    /// Prints the builds that a dry run leaves out.
    pub(super) fn print_missing(&self) {
        for image in self.0.iter().filter(|image| !image.is_built()) {
            let name = image.planned.name();
            note(&format!("would upload {}, and build {name} from it", image.describe()));
        }
    }
}

impl RoleImage {
    async fn find(
        client: &Client,
        planned: &PlannedImage,
        role: String,
        services: &[&PathId],
    ) -> Result<RoleImage, Failure> {
        let mut sources = match planned.source.clone() {
            ImageSource::Build(build) => Sources::read(*build).await?,
            ImageSource::Configuration { name, entries, .. } => {
                Sources::configuration(name, entries).await?
            }
        };

        let mut by_service = BTreeMap::new();
        for &service in services {
            sources = sources.for_app(service);
            by_service.insert(service.clone(), sources.find(client, &role).await?);
        }

        // The build repeats the lookup, which must not find the image of another service.
        if let Some((service, _)) = by_service.iter().find(|(_, built)| built.is_none()) {
            sources = sources.for_app(service);
        }
        Ok(RoleImage { planned: planned.clone(), role, sources, by_service })
    }

    fn is_built(&self) -> bool {
        self.by_service.values().all(Option::is_some)
    }

    /// Returns the local path, and the services that wait for its build.
    fn describe(&self) -> String {
        let path = match &self.planned.source {
            ImageSource::Build(build) => &build.context,
            ImageSource::Configuration { path, .. } => path,
        };
        let waiting = self.by_service.iter().filter(|(_, built)| built.is_none());
        let services = Vec::from_iter(waiting.map(|(service, _)| service.as_str()));
        format!("{} for {}", path.display(), services.join(", "))
    }
}

/// Adds the images that their registries lack, and that services can build, to `options`.
pub(super) async fn ask_registries(
    client: &Client,
    translation: &Translation,
    options: &mut Options,
) -> Result<(), Failure> {
    for image in translation.registry_images.iter().filter(|image| image.needs_check) {
        let name = &image.name;
        let role = role_of(client, translation, &options.apps, &image.service).await?;
        let message = v1::Image {
            r#type: v1::image::Type::Docker as i32,
            docker: Some(v1::image::Docker { name: name.clone(), ..Default::default() }),
            ..Default::default()
        };

        match client.global.connect().await?.resolve_image(&role, &message, &[]).await {
            Ok(_) => {}
            Err(ImageError::Refused(cause)) => {
                note(&format!("{name} needs a build, because its registry refuses it: {cause}"));
                options.missing_images.insert(name.clone());
            }
            // An outage of the registry must not replace a team's image with local sources.
            Err(error) => {
                return Err(Failure::from_error(
                    format!("could not look for the image {name}"),
                    &error,
                )
                .hint("try again, or pass --build to build it from its sources"));
            }
        }
    }
    Ok(())
}

/// Says that the local sources of some services are not used.
pub(super) fn print_registry_images(translation: &Translation) {
    let names = Vec::from_iter(translation.registry_images.iter().map(|image| image.name.as_str()));
    if !names.is_empty() {
        note(&format!(
            "using {} from the registry; --build uses the local sources instead",
            names.join(", ")
        ));
    }
}

/// Returns the role that the service `id` will have, which must own its images.
async fn role_of(
    client: &Client,
    translation: &Translation,
    stored: &[App],
    id: &PathId,
) -> Result<String, Failure> {
    let mut definitions = translation.definitions.iter().map(|definition| definition.json());
    let own = definitions.find(|json| json["id"] == id.as_str()).cloned().unwrap_or_default();
    if let Some(role) = Defaults::of(&client.global).complete(own)["role"].as_str() {
        return Ok(role.to_owned());
    }
    if let Some(app) = stored.iter().find(|app| app.id == *id) {
        return Ok(app.role.clone());
    }

    // The role of a new app depends on the scheduler's settings and on its group. The service's own
    // definition could fail in a dry run, for example because its image is missing.
    let mut probe = AppDefinition { instances: Some(0), ..AppDefinition::new(id.clone()) };
    probe.container.docker.image = Some(unbuilt_image("image"));
    let request =
        Apply { definition: probe.to_json(), dry_run: true, force: true, ..Apply::default() };

    let mut plan = client.submit(&format!("{PREFIX}/apply"), request).await?;
    let role = plan.roles.remove(id);
    role.ok_or_else(|| Failure::new(format!("the app scheduler does not report the role of {id}")))
}
