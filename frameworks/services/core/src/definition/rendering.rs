//! Renders the templates of a node.

use std::collections::BTreeMap;

use mezzo_types::{Scalar, parse_megabytes};
use serde::Serialize;

use super::Definition;
use crate::api::Endpoints;
use crate::node::Node;
use crate::package::{Scope, Software, Texts, text_of};
use crate::ports::{Port, WantedPorts};
use crate::{Files, PackageError, ParameterType};

/// The resources of a node.
#[derive(Debug)]
pub(crate) struct Sizes {
    pub cpus: Scalar,
    pub mem_mb: Scalar,
    pub hook_mem_mb: Scalar,
    pub volume_mb: Scalar,
    pub sidecar_mem_mb: BTreeMap<String, Scalar>,
    pub ports: WantedPorts,
}

impl Sizes {
    pub fn fixed_port(&self, name: &str) -> Option<u16> {
        self.ports.get(name)?.number()
    }
}

/// The surroundings of a command.
#[derive(Debug, Serialize)]
pub(crate) struct Setup {
    pub software: Software,
    pub env: Texts,
    /// Contents by path in the sandbox.
    pub files: Files,
    /// Names of stored secrets by path in the sandbox. Omitted if empty, so that earlier
    /// fingerprints stay valid.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: Texts,
    /// True if the master adds the variables of the backup storage. Omitted from fingerprints,
    /// because a server that keeps running can do without them.
    #[serde(skip)]
    pub has_storage: bool,
}

impl Setup {
    pub fn add_files<'a>(
        &mut self,
        directory: &str,
        files: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) {
        self.files.extend(
            files.into_iter().map(|(name, text)| (format!("{directory}/{name}"), text.clone())),
        );
    }
}

impl Definition {
    pub fn sizes(&self, node: &Node, scope: &Scope) -> Result<Sizes, PackageError> {
        let package = &self.package;
        let kind = self.type_of(node);
        let amount = |section, key: &str, source: &str| {
            let path = ["nodes", &node.kind, section, key];
            let text = package.render(&path, source, scope)?;
            parse_amount((section, key) == ("resources", "cpus"), &text)
                .ok_or_else(|| package.error(&path, format!("'{text}' is not a positive amount")))
        };

        let port = |(name, text): (String, String)| {
            let shared = self.shared_ports.get(&node.kind, &name);
            let port = Port::parse(&text, shared).ok_or_else(|| {
                let message = format!("'{text}' is neither a port number, nor `same`, nor `auto`");
                package.error(&["nodes", &node.kind, "ports", &name], message)
            })?;
            Ok((name, port))
        };

        let ports = package.render_all(&["nodes", &node.kind, "ports"], &kind.ports, scope)?;
        let sidecars = kind
            .sidecars
            .iter()
            .map(|(name, sidecar)| Ok((name.clone(), amount("sidecars", name, &sidecar.mem)?)));
        Ok(Sizes {
            cpus: amount("resources", "cpus", &kind.resources.cpus)?,
            mem_mb: amount("resources", "mem", &kind.resources.mem)?,
            hook_mem_mb: amount(
                "resources",
                "hook_mem",
                kind.resources.hook_mem.as_deref().unwrap_or("256"),
            )?,
            volume_mb: amount("resources", "volume", &kind.resources.volume)?,
            sidecar_mem_mb: sidecars.collect::<Result<_, PackageError>>()?,
            ports: ports.into_iter().map(port).collect::<Result<_, _>>()?,
        })
    }

    pub fn setup(&self, node: &Node, scope: &Scope) -> Result<Setup, PackageError> {
        let package = &self.package;
        let kind = self.type_of(node);

        let mut env = self.variables("NODE", node);
        env.insert("SERVICE".to_owned(), self.name.clone());
        env.insert("PATH_PREFIX".to_owned(), self.text("path", Some(node)).to_owned());
        env.extend(package.render_all(&["env"], &package.spec.env, scope)?);
        env.extend(package.render_all(&["nodes", &node.kind, "env"], &kind.env, scope)?);

        let mut setup = Setup {
            software: self.software(Some(node), scope)?,
            env,
            files: Files::new(),
            secrets: self.secret_files(),
            has_storage: false,
        };
        setup.add_files("package", package.scripts());
        setup.add_files("conf", &package.render_files(&package.spec.files, scope)?);
        setup.add_files("conf", &package.render_files(&kind.files, scope)?);
        Ok(setup)
    }

    /// Returns the names of stored secrets by path in the sandbox.
    pub fn secret_files(&self) -> Texts {
        let secrets = self.given(ParameterType::Secret);
        secrets.map(|(name, secret)| (format!("conf/{name}"), secret.to_owned())).collect()
    }

    pub fn software(&self, node: Option<&Node>, scope: &Scope) -> Result<Software, PackageError> {
        let package = &self.package;
        let parameter = |name| self.text(name, node);
        let file = package.render(
            &["software"],
            package.spec.software.as_deref().unwrap_or("software.lock"),
            scope,
        )?;
        let text = package.files.get(&file).ok_or_else(|| {
            package.error(&["software"], format!("the package has no file '{file}'"))
        })?;

        let mut software = Software::parse(&file, text, parameter("mirror"))?;
        match (parameter("runtime"), parameter("image")) {
            ("host", _) => software.image = None,
            (_, "") => {}
            (_, image) => software.image = Some(image.to_owned()),
        }
        if !parameter("archive").is_empty() {
            software.uris = vec![parameter("archive").to_owned()];
        }
        Ok(software)
    }

    /// Returns the environment variables that describe a node.
    pub fn variables(&self, prefix: &str, node: &Node) -> Texts {
        let view = self.view(node);
        let fields = ["name", "type", "index", "host", "address", "id", "mode"]
            .map(|field| (field.to_owned(), text_of(&view[field])));
        let ports = self
            .ports(node)
            .into_iter()
            .map(|(name, port)| (format!("port_{name}"), port.to_string()));
        fields
            .into_iter()
            .chain(ports)
            .map(|(name, value)| (format!("{prefix}_{}", name.to_uppercase()), value))
            .collect()
    }

    pub fn endpoints(&self, scope: &Scope) -> Result<Endpoints, PackageError> {
        let mut warnings = Vec::new();
        for source in &self.package.spec.warnings {
            warnings.push(self.package.render(&["warnings"], source, scope)?.trim().to_owned());
        }
        warnings.retain(|warning| !warning.is_empty());

        Ok(Endpoints {
            warnings,
            endpoints: self.package.render_all(
                &["endpoints"],
                &self.package.spec.endpoints,
                scope,
            )?,
            files: self.package.render_files(&self.package.spec.client_files, scope)?,
        })
    }
}

/// Parses a number of CPUs, or any other resource as a size in MiB.
fn parse_amount(is_cpus: bool, text: &str) -> Option<Scalar> {
    let amount = if is_cpus { text.trim().parse().ok()? } else { parse_megabytes(text).ok()? };
    Scalar::from_f64(amount).ok().filter(|amount| *amount > Scalar::ZERO)
}
