//! The key `build`, and the choice between a build and a registry's image.

use std::collections::BTreeSet;
use std::fs;

use mezzo_builds::{Build, BuildSecret, Dockerfile, NamedContext, SecretSource};
use tempfile::TempDir;

use super::{apps, paths};
use crate::{ImageSource, Options, Translation, translate, yaml_documents};

/// A checkout with the directories `app` and `lib/tools`, and the state of its cluster.
struct Checkout {
    options: Options,
    directory: TempDir,
}

impl Checkout {
    fn new() -> Checkout {
        let directory = tempfile::tempdir().unwrap();
        for name in ["app", "lib/tools"] {
            fs::create_dir_all(directory.path().join(name)).unwrap();
        }

        let environment = [("TOKEN".to_owned(), "sesame".to_owned())].into();
        let options = Options {
            directory: directory.path().to_owned(),
            group: Some("shop".to_owned()),
            environment,
            ..Options::default()
        };
        Checkout { options, directory }
    }

    fn read(&self, text: &str) -> Translation {
        translate(yaml_documents(text).unwrap(), &self.options)
    }

    /// Returns the image of each service.
    fn images(&self, services: &str) -> Vec<String> {
        let apps = apps(&self.read(&format!("services: {{{services}}}")));
        apps.iter().map(|app| app.image().unwrap().to_owned()).collect()
    }

    /// Stores the apps, as if their builds had succeeded.
    fn deploy(&mut self, services: &str) {
        let mut translation = self.read(&format!("services: {{{services}}}"));
        for image in translation.images.clone() {
            let name = format!("mezzo://shop/{}@sha256:{}", image.name(), "a".repeat(64));
            for service in image.services() {
                translation.use_image(&image, service, &name);
            }
        }
        self.options.apps = apps(&translation);
    }
}

fn builds(translation: &Translation) -> Vec<&Build> {
    assert_eq!(translation.messages.errors, BTreeSet::new());
    let builds = translation.images.iter().filter_map(|image| match &image.source {
        ImageSource::Build(build) => Some(&**build),
        ImageSource::Configuration { .. } => None,
    });
    builds.collect()
}

#[test]
fn reads_all_settings_of_the_long_notation() {
    let checkout = Checkout::new();
    let translation = checkout.read(
        "
        secrets: {token: {environment: TOKEN}, key: {file: ./key.pem}}
        services:
          my_web:
            build:
              context: app
              dockerfile: ../web.Dockerfile
              args: [A=1, TOKEN, UNSET]
              labels: {a: b}
              target: release
              secrets: [token, {source: key, target: deploy-key}]
              additional_contexts: {tools: lib/tools, base: 'docker-image://alpine:3'}
              platforms: [linux/amd64]
              no_cache: true
              pull: true
        ",
    );

    let path = |name: &str| checkout.directory.path().join(name);
    let texts = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    };
    let expected = Build {
        name: "shop-my-web".to_owned(),
        context: path("app"),
        dockerfile: Dockerfile::Path(path("app/../web.Dockerfile")),
        args: texts(&[("A", "1"), ("TOKEN", "sesame")]),
        labels: texts(&[("a", "b")]),
        target: Some("release".to_owned()),
        secrets: [
            ("token".to_owned(), SecretSource::Value(BuildSecret(b"sesame".to_vec()))),
            ("deploy-key".to_owned(), SecretSource::File(path("key.pem"))),
        ]
        .into(),
        contexts: [
            ("tools".to_owned(), NamedContext::Directory(path("lib/tools"))),
            ("base".to_owned(), NamedContext::Image("alpine:3".to_owned())),
        ]
        .into(),
        platforms: vec!["linux/amd64".to_owned()],
        no_cache: true,
        pull: true,
    };
    assert_eq!(builds(&translation), [&expected]);
    assert!(translation.secrets.is_empty(), "a build secret must not be stored");
}

#[test]
fn reports_the_settings_that_a_build_lacks() {
    let translation = Checkout::new().read(
        "
        secrets: {stored: {external: true}}
        services:
          a: {build: 'https://example.org/a.git'}
          b: {build: {context: missing, ssh: [default], cache_from: [b], network: host, arg: []}}
          c: {build: {secrets: [stored, unknown], additional_contexts: [b=service:b], network: none}}
          d: {build: {dockerfile: a, dockerfile_inline: FROM a}}
          e: {image: e, pull_policy: build}
        ",
    );

    assert_eq!(
        paths(&translation.messages.errors),
        "a.build b.build.arg b.build.context b.build.ssh c.build.additional_contexts \
         c.build.network c.build.secrets[0] c.build.secrets[1] d.build.dockerfile_inline"
    );
    assert_eq!(
        paths(&translation.messages.warnings),
        "b.build.cache_from b.build.network e.pull_policy"
    );
}

#[test]
fn services_share_equal_builds_and_the_builds_that_they_name() {
    let images = Checkout::new().images(
        "a: {build: app}, b: {build: {context: ./app/}}, c: {build: {context: app, target: c}}, \
         d: {image: 'shop-c:latest'}, e: {build: {tags: [tool]}}, f: {image: tool}, g: {image: g}",
    );
    assert_eq!(
        images.join(" ").replace("@unbuilt", "!"),
        "shop-a! shop-a! shop-c! shop-c! shop-e! shop-e! g"
    );
}

#[test]
fn shared_image_keeps_its_name_while_its_services_change() {
    let mut checkout = Checkout::new();
    assert_eq!(checkout.images("b: {build: app}, a: {build: app}"), ["shop-b@unbuilt"; 2]);
    checkout.deploy("b: {build: app}, c: {build: app}");

    assert_eq!(checkout.images("a: {build: app}, c: {build: app}"), ["shop-b@unbuilt"; 2]);
    assert_eq!(checkout.images("a: {build: app}, b: {build: app}"), ["shop-b@unbuilt"; 2]);
    assert_eq!(checkout.images("b: {build: app}, c: {build: lib}")[1], "shop-c@unbuilt");
}

#[test]
fn registry_has_precedence_until_a_build_is_needed() {
    let services = "a: {image: web, build: app}, b: {image: web}";
    let built = ["shop-a@unbuilt"; 2];
    let mut checkout = Checkout::new();
    assert_eq!(checkout.images(services), ["web"; 2]);
    assert_eq!(
        checkout.images("a: {image: web, build: app, pull_policy: build}, b: {image: web}"),
        built
    );

    checkout.options.build = true;
    assert_eq!(checkout.images(services), built);
    checkout.options.build = false;

    checkout.options.missing_images.insert("web".to_owned());
    checkout.deploy(services);
    checkout.options.missing_images.clear();
    assert_eq!(checkout.images(services), built);
    assert_eq!(checkout.images("a: {image: web, build: app, pull_policy: always}"), ["web"]);
}

#[test]
fn deployed_image_of_a_registry_needs_neither_a_check_nor_its_sources() {
    let services = "a: {image: 'web:1', build: {context: missing, ssh: [default]}}";
    let mut checkout = Checkout::new();
    let needs_check = |checkout: &Checkout, services: &str| {
        checkout.read(&format!("services: {{{services}}}")).registry_images[0].needs_check
    };
    assert!(needs_check(&checkout, services));

    checkout.deploy(services);
    assert!(!needs_check(&checkout, services));
    assert!(needs_check(&checkout, &services.replace("web:1", "web:2")));
}

#[test]
fn pull_spares_the_base_image_of_a_service_with_data() {
    let services = "db: {build: lib, volumes: [/data]}, web: {build: app}";
    let mut checkout = Checkout::new();
    checkout.deploy(services);

    for (names, expected) in
        [(None, [false, false]), (Some(None), [false, true]), (Some(Some("db")), [true, true])]
    {
        checkout.options.pull = names.map(|name| name.map(str::to_owned).into_iter().collect());
        let translation = checkout.read(&format!("services: {{{services}}}"));
        assert_eq!(Vec::from_iter(builds(&translation).iter().map(|build| build.pull)), expected);
    }
}

#[test]
fn paths_of_an_included_build_are_relative_to_its_file() {
    let checkout = Checkout::new();
    let path = |name: &str| checkout.directory.path().join(name);
    let included =
        "services: {a: {build: tools}, b: {build: {args: [OWN], additional_contexts: [x=../app]}}}";
    fs::write(path("lib/compose.yaml"), included).unwrap();
    fs::write(path("lib/.env"), "OWN=1").unwrap();

    let translation = checkout.read("include: [lib/compose.yaml]");
    let [short, long] = builds(&translation)[..] else { panic!("expected two builds") };
    assert_eq!([&short.context, &long.context], [&path("lib/tools"), &path("lib")]);
    assert_eq!(long.args["OWN"], "1");
    assert_eq!(long.contexts["x"], NamedContext::Directory(path("app")));
}
