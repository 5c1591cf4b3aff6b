//! Renders a definition for made-up nodes. This finds mistakes before anything changes. It also
//! shows which nodes an update affects, regardless of their real peers and agents.

use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_toolkit::{AgentProfile, next_cron_time};
use serde_json::json;

use super::{Definition, Sizes};
use crate::ids::ServiceId;
use crate::node::{Mode, Node, Stage, Volume};
use crate::package::{Scope, Texts, stable_hash};
use crate::ports::{Port, WantedPorts};
use crate::{Error, Package, PackageError, PortError, ValueError, Values, launch};

const SAMPLE_ID: ServiceId = ServiceId(0x0000_0000_0000_4000_8000_0000_0000_0000);
const SAMPLE_COUNT: u32 = 3;

impl Package {
    /// Renders all templates with the defaults and with each profile.
    pub fn check(self) -> Result<(), Error> {
        let package = Arc::new(self);
        let required =
            package.spec.parameters.iter().filter(|(_, parameter)| parameter.default.is_none());
        let samples =
            Values::from_iter(required.map(|(name, parameter)| (name.clone(), parameter.sample())));

        for profile in [&Values::new()].into_iter().chain(package.spec.profiles.values()) {
            let name = "sample".to_owned();
            let id = SAMPLE_ID;
            let parameters = Values::from([("insecure".to_owned(), true.into())]);
            let mut definition = Definition {
                name,
                id,
                parameters,
                package: Arc::clone(&package),
                ..Definition::default()
            };
            definition.set(&samples.clone().into_iter().chain(profile.clone()).collect())?;

            definition.rehearse()?;
            for (name, kind) in &package.spec.nodes {
                let node = definition.sample_node(name, kind.first_index, Mode::Restart);
                definition.rehearse_launch(&node)?;
            }
        }
        Ok(())
    }
}

impl Definition {
    /// Checks the service as a whole. Returns the cron expressions of its scheduled plans.
    pub fn rehearse(&self) -> Result<Texts, Error> {
        let package = &self.package;
        let scope = self.sample_scope(None);
        self.check_rules(&scope)?;
        self.endpoints(&scope)?;

        for (name, kind) in &package.spec.nodes {
            for mode in [Mode::Bootstrap, Mode::Join, Mode::Replace, Mode::Restart] {
                let node = self.sample_node(name, kind.first_index, mode);
                let scope = self.focus(&scope, &node);
                self.sizes(&node, &scope)?;
                self.setup(&node, &scope)?;
            }
        }

        let mut schedules = Texts::new();
        for (name, plan) in &package.spec.plans {
            let path = ["plans", name, "schedule"];
            match package.render(&path, &plan.schedule, &scope)?.trim() {
                "" => {}
                cron if next_cron_time(cron, "UTC", 0).is_some() => {
                    schedules.insert(name.clone(), cron.to_owned());
                }
                cron => {
                    return Err(package
                        .error(&path, format!("'{cron}' is not a cron expression"))
                        .into());
                }
            }
        }
        Ok(schedules)
    }

    /// Checks a node with its own settings, and returns its fingerprint and its sizes.
    pub fn rehearse_node(&self, node: &Node) -> Result<(u64, Sizes), Error> {
        let kind = self.type_of(node);
        let (sample, scope) = self.stand_in(node);
        self.check_rules(&scope)?;
        self.check_sources(node)?;
        self.constraints(node)?;

        let sizes = self.sizes(&sample, &scope)?;
        let has_ports = node.volume.is_some() || !node.ports.is_empty();
        let mut new_ports = sizes.ports.iter().filter(|(name, _)| !node.ports.contains_key(*name));
        if has_ports && new_ports.any(|(_, port)| *port != Port::Auto) {
            return Err(PortError::Added(node.name.clone()).into());
        }

        let amounts = Vec::from_iter(
            [&sizes.cpus, &sizes.mem_mb]
                .into_iter()
                .chain(sizes.sidecar_mem_mb.values())
                .map(|amount| amount.thousandths()),
        );
        let sidecars = Vec::from_iter(kind.sidecars.values().map(|sidecar| &sidecar.run));
        let (_, scope) = self.without_changeable_passwords().stand_in(node);
        let mut settings = vec![
            json!(self.setup(&sample, &scope)?),
            json!(amounts),
            json!(kind.run),
            json!(kind.ready),
            json!(kind.grace),
            json!(sidecars),
        ];
        // Omitted if absent, so that earlier fingerprints stay valid.
        settings.extend(kind.ready_interval.map(|interval| json!(interval)));
        Ok((stable_hash(json!(settings).to_string().as_bytes()), sizes))
    }

    /// Returns the ports that a node with its own settings asks for.
    pub fn wanted_ports(&self, node: &Node) -> Result<WantedPorts, PackageError> {
        let (sample, scope) = self.stand_in(node);
        Ok(self.sizes(&sample, &scope)?.ports)
    }

    /// Checks the size of a node's server and sidecars. Its real peers and the files of used
    /// services can add to that.
    pub fn rehearse_launch(&self, node: &Node) -> Result<(), Error> {
        let (sample, scope) = self.stand_in(node);
        let sizes = self.sizes(&sample, &scope)?;
        let setup = self.setup(&sample, &scope)?;
        match launch::servers(&sample, self.type_of(node), &sizes, &setup) {
            Ok(_) => Ok(()),
            Err(error) => Err(Error::LargeLaunch(node.name.clone(), error)),
        }
    }

    /// Returns a made-up node with the index and the settings of `node`, and its scope.
    fn stand_in(&self, node: &Node) -> (Node, Scope) {
        let sample = Node {
            settings: node.settings.clone(),
            ..self.sample_node(&node.kind, node.index, Mode::Restart)
        };
        let scope = self.focus(&self.sample_scope(Some(node)), &sample);
        (sample, scope)
    }

    /// Checks the form of the software's sources. Only an agent can tell whether they exist.
    fn check_sources(&self, node: &Node) -> Result<(), Error> {
        let refuse = |name: &str, error| Err(Error::Parameter(name.to_owned(), error));
        let is_location = |text: &str| text.starts_with('/') || text.contains("://");
        match ["image", "mirror", "archive"].map(|name| self.text(name, Some(node))) {
            [image, _, _] if image.contains(char::is_whitespace) => {
                refuse("image", ValueError::Image(image.to_owned()))
            }
            [_, mirror, _] if !is_location(mirror) => refuse("mirror", ValueError::Location),
            [_, _, archive] if !archive.is_empty() && !is_location(archive) => {
                refuse("archive", ValueError::Location)
            }
            _ => Ok(()),
        }
    }

    pub fn check_rules(&self, scope: &Scope) -> Result<(), Error> {
        let package = &self.package;
        for rule in &package.spec.rules {
            if !package.holds(&rule.require, scope)? {
                return Err(Error::Rule(rule.message.clone()));
            }
        }

        match &package.spec.insecure {
            Some(source)
                if package.holds(source, scope)? && self.parameters["insecure"] != true =>
            {
                Err(Error::Insecure(package.spec.name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Returns a scope in which `first` is the first node of its type.
    fn sample_scope(&self, first: Option<&Node>) -> Scope {
        let nodes = Vec::from_iter(self.package.spec.nodes.iter().flat_map(|(name, kind)| {
            let start =
                first.filter(|node| node.kind == *name).map_or(kind.first_index, |node| node.index);
            let indexes = start..start.saturating_add(kind.count.parse().unwrap_or(SAMPLE_COUNT));
            indexes.map(|index| self.sample_node(name, index, Mode::Restart))
        }));
        self.scope(nodes.iter(), |service, _| Some(format!("{service}:1")))
    }

    fn sample_node(&self, kind: &str, index: u32, mode: Mode) -> Node {
        let agent = AgentProfile {
            ip: Some([192, 0, 2, 1].into()),
            ..AgentProfile::of(&v1::Offer::default())
        };
        let volume =
            Volume { id: SAMPLE_ID.volume(0), agent, stage: Stage::Initialized, is_lost: false };
        Node {
            ports: self.package.spec.nodes[kind].ports.keys().cloned().zip(1..=u16::MAX).collect(),
            previous: (mode == Mode::Replace).then(|| volume.clone()),
            volume: Some(volume),
            ..Node::new(kind, index, mode, Values::new())
        }
    }
}
