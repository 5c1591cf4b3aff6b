//! Chooses for each service between a build and a registry's image.
//!
//! Docker builds an `image` if it is neither on the machine nor in its registry. Here the deployed
//! services take the place of the machine's images. The choice is made for each name, so all
//! services with the same `image` run the same code.
//!
//! For services with both `image` and `build`, the first rule that applies decides:
//!
//! - `--build`, and `pull_policy: build` or `never`, build the image.
//! - A service that runs a built image keeps building, unless it has `pull_policy: always`.
//! - A service that runs this `image`, or has its own `pullConfig`, uses the registry.
//! - The image is built if the registry lacks it or denies access. A silent registry fails the
//!   command.
//!
//! A build that is not chosen is not read, so its sources need not exist. A built image is named
//! `PROJECT-SERVICE`, and equal builds share it. A service without `build` gets another active
//! service's build if its `image` is that service's `image`, one of its `tags`, or that name.

use mezzo_apps_model::{App, PathId};
use mezzo_builds::BuiltImage;
use serde_json::Map;

use crate::node::YamlNode;
use crate::planned_image::{ImageSource, ImageUse};
use crate::project::ComposeProject;
use crate::report::EXTENSION;
use crate::{Translation, build};

/// An `image` that comes from its registry, although a service has a `build` for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryImage {
    /// The name as the file has it.
    pub name: String,
    /// The first service with this `image` and a `build`.
    pub service: PathId,
    /// True if the registry may lack the image. The caller then asks the registry, and adds the
    /// name to [`Options::missing_images`](crate::Options) if necessary.
    pub needs_check: bool,
}

/// The keys of an active service that decide its image.
struct ServiceImage<'a> {
    name: &'a str,
    id: PathId,
    node: &'a YamlNode<'a>,
    image: Option<String>,
    pull_policy: Option<String>,
    deployed: Option<&'a App>,
}

/// Adds the builds of all services to `output`, which must have their definitions.
pub(crate) fn plan(project: &ComposeProject<'_>, output: &mut Translation) {
    // The file's order decides the name of a shared image, because the main service comes first.
    let names = project.all_services.as_object().into_iter().flat_map(Map::keys);
    let active = names.filter_map(|name| project.services.get_key_value(name));
    let services =
        Vec::from_iter(active.filter_map(|(name, node)| ServiceImage::read(project, name, node)));

    // A build that is not needed is not read, because its files may be on another machine.
    let mut builds = Vec::new();
    for service in services.iter().filter(|service| service.has_build()) {
        let namesakes = Vec::from_iter(services.iter().filter(|other| other.has_image_of(service)));
        match &service.image {
            Some(name) if !namesakes.iter().any(|other| other.needs_build(project)) => {
                add_registry_image(name, service, &namesakes, output);
            }
            _ => {
                let build = build::read(project, service.name, &service.node.peek("build"));
                builds.push((service, build));
            }
        }
    }

    for service in &services {
        let own = builds.iter().find(|(builder, _)| builder.name == service.name);
        let named = || builds.iter().find(|(builder, _)| builder.provides(service, project));
        if let Some((_, build)) = own.or_else(named) {
            let place = ImageUse { service: service.id.clone(), volume: None };
            output.add_image(ImageSource::Build(Box::new(build.clone())), place);
        } else if service.forbids_pull() {
            service.node.ignore(&["pull_policy"], "no service has a `build` for this image");
        }
    }

    let names = Vec::from_iter(output.images.iter().map(|image| image.name().to_owned()));
    for image in &mut output.images {
        let services = Vec::from_iter(image.services().cloned());
        let ImageSource::Build(build) = &mut image.source else { continue };
        build.pull |= is_pulled(project, &services);

        // A shared image is named after its first service. Another name would restart all its
        // services, so the name stays when a service or a profile comes or goes.
        let mut deployed = services.iter().filter_map(|id| built_image(project.deployed.app(id)?));
        if let Some(old) = deployed.find(|old| names.iter().all(|name| name != old.name())) {
            old.name().clone_into(&mut build.name);
        }
    }
}

fn built_image(app: &App) -> Option<BuiltImage> {
    app.image()?.parse().ok()
}

fn add_registry_image(
    name: &str,
    service: &ServiceImage<'_>,
    namesakes: &[&ServiceImage<'_>],
    output: &mut Translation,
) {
    if output.registry_images.iter().any(|known| known.name == name) {
        return;
    }

    // A running project must not change to local sources because of its registry. Without the
    // service's own login, the registry's answer would prove nothing.
    let is_deployed = namesakes.iter().any(|other| other.deployed_image() == Some(name));
    let has_login = service.node.value[EXTENSION].pointer("/container/docker/pullConfig").is_some();
    output.registry_images.push(RegistryImage {
        name: name.to_owned(),
        service: service.id.clone(),
        needs_check: !is_deployed && !has_login,
    });
}

/// Returns whether `--pull` applies to the image of `services`. As with tags, a service with data
/// keeps its image unless the flag names a service.
fn is_pulled(project: &ComposeProject<'_>, services: &[PathId]) -> bool {
    let Some(names) = &project.options.pull else { return false };
    let is_named = services.iter().any(|id| names.iter().any(|name| id.has_name(name)));
    is_named || !services.iter().filter_map(|id| project.deployed.app(id)).any(App::has_data)
}

impl<'a> ServiceImage<'a> {
    /// Returns `None` for a service without a valid name.
    fn read(
        project: &'a ComposeProject<'_>,
        name: &'a str,
        node: &'a YamlNode<'a>,
    ) -> Option<Self> {
        let id = project.id_of(name)?;
        Some(ServiceImage {
            name,
            deployed: project.deployed.app(&id),
            id,
            node,
            image: node.peek("image").text().filter(|image| !image.is_empty()),
            pull_policy: node.peek("pull_policy").text(),
        })
    }

    fn has_build(&self) -> bool {
        !self.node.peek("build").value.is_null()
    }

    fn forbids_pull(&self) -> bool {
        matches!(self.pull_policy.as_deref(), Some("build" | "never"))
    }

    fn deployed_image(&self) -> Option<&str> {
        self.deployed?.image()
    }

    /// Returns whether the service's `image` must not, or cannot, come from its registry.
    fn needs_build(&self, project: &ComposeProject<'_>) -> bool {
        let options = project.options;
        let is_missing =
            self.image.as_ref().is_some_and(|own| options.missing_images.contains(own));
        let runs_build = self.deployed.and_then(built_image).is_some();
        let always_pulls = self.pull_policy.as_deref() == Some("always");

        options.build || is_missing || self.forbids_pull() || (runs_build && !always_pulls)
    }

    fn has_image_of(&self, other: &ServiceImage<'_>) -> bool {
        other.image.as_ref().is_some_and(|name| self.names(name))
    }

    /// Returns whether the service's `image` is `name`.
    fn names(&self, name: &str) -> bool {
        self.image.as_ref().is_some_and(|own| without_default_tag(own) == without_default_tag(name))
    }

    /// Returns whether Docker would give this service's build the name in the `image` of `user`.
    fn provides(&self, user: &ServiceImage<'_>, project: &ComposeProject<'_>) -> bool {
        let own = self.image.clone().unwrap_or_else(|| format!("{}-{}", project.name, self.name));
        let tags = self.node.peek("build").peek("tags").texts();
        user.names(&own) || tags.iter().any(|tag| user.names(tag))
    }
}

fn without_default_tag(image: &str) -> &str {
    image.strip_suffix(":latest").unwrap_or(image)
}
