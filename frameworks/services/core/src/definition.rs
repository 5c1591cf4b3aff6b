//! A package with values for its parameters.

mod rehearsal;
mod rendering;
mod rotation;
mod secrets;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use mezzo_toolkit::Constraint;
use mezzo_types::{Now, service_role, validate_role};
use minijinja::context;
use minijinja::value::Serde;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::rendering::{Setup, Sizes};
pub(crate) use self::rotation::{Rotation, RotationStage};
use self::secrets::MASK;
pub(crate) use self::secrets::{mask_urls, passwords, redact};
use crate::ids::ServiceId;
use crate::node::Node;
use crate::package::{NodeType, Scope, accept_all, complete, text_of};
use crate::ports::SharedPorts;
use crate::{Error, Package, PackageError, ParameterType, ValueError, Values};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub name: String,
    pub id: ServiceId,
    /// Has a value for each parameter of the package.
    pub parameters: Values,
    /// The passwords that have a second value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rotations: BTreeMap<String, Rotation>,
    /// The passwords that a rollback has dropped. The data may still contain them, so the next
    /// update reuses them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped_passwords: Values,
    #[serde(default, skip_serializing_if = "SharedPorts::is_empty")]
    pub shared_ports: SharedPorts,
    /// Has its own record, because it rarely changes.
    #[serde(skip)]
    pub package: Arc<Package>,
}

impl Definition {
    /// Changes parameters. Those that the package does not declare any more are dropped.
    pub fn set(&mut self, changes: &Values) -> Result<(), Error> {
        let declared = &self.package.spec.parameters;
        self.parameters.retain(|name, _| declared.contains_key(name));
        for (name, value) in accept_all(declared, changes)? {
            let old = self.parameters.insert(name.clone(), value.clone());
            // Another version of the package may have stored the same value with another type.
            let differs = old.is_some_and(|old| text_of(&old) != text_of(&value));
            if declared[&name].is_fixed() && differs {
                let error = match declared[&name].r#type {
                    ParameterType::Password => ValueError::FixedPassword,
                    _ => ValueError::Fixed,
                };
                return Err(Error::Parameter(name, error));
            }
        }
        self.parameters = complete(declared, &self.parameters)?;
        self.shared_ports.prune(&self.package);

        for kind in self.package.spec.nodes.values() {
            let count = self.parameters.get(&kind.count).and_then(Value::as_f64).unwrap_or(0.0);
            if count < 0.0 {
                return Err(Error::Parameter(kind.count.clone(), ValueError::Below(count, 0.0)));
            }
            if let Some(condition) = &kind.when {
                self.satisfies(condition)?;
            }
        }

        validate_role(&self.role())
            .map_err(|error| Error::Parameter("role".to_owned(), error.into()))
    }

    /// Converts and checks a node's own settings.
    pub fn accept_settings(&self, settings: &Values) -> Result<Values, Error> {
        let spec = &self.package.spec;
        let settings = accept_all(&spec.parameters, settings)?;

        let is_shared = |name: &&String| {
            let parameter = &spec.parameters[*name];
            parameter.is_fixed()
                || matches!(parameter.r#type, ParameterType::Service | ParameterType::Secret)
                || self.package.is_count(name)
                || spec.storage.as_ref().is_some_and(|storage| storage.backups == **name)
                || self.package.retention() == Some(name.as_str())
        };
        match settings.keys().find(is_shared) {
            Some(name) => Err(Error::Parameter(name.clone(), ValueError::NotPerNode)),
            None => Ok(settings),
        }
    }

    /// Returns the retention of backups, if the package has a parameter for it.
    pub(crate) fn retention_days(&self) -> Option<i64> {
        self.parameters.get(self.package.retention()?)?.as_i64()
    }

    /// Returns the value of a parameter that is a string.
    pub fn text<'a>(&'a self, name: &str, node: Option<&'a Node>) -> &'a str {
        let value = node.and_then(|node| node.settings.get(name)).or(self.parameters.get(name));
        value.and_then(Value::as_str).unwrap_or_default()
    }

    pub fn role(&self) -> String {
        service_role(self.text("role", None), &self.name)
    }

    pub fn domain(&self) -> String {
        format!("{}.services.mesos", self.name)
    }

    pub fn type_of(&self, node: &Node) -> &NodeType {
        &self.package.spec.nodes[&node.kind]
    }

    pub fn count(&self, kind: &NodeType) -> usize {
        if let Some(condition) = &kind.when
            && matches!(self.satisfies(condition), Ok(false))
        {
            return 0;
        }

        let parameter = || self.parameters.get(&kind.count)?.as_u64()?.try_into().ok();
        kind.count.parse().ok().or_else(parameter).unwrap_or(0)
    }

    /// Evaluates an expression that sees only the parameters.
    fn satisfies(&self, condition: &str) -> Result<bool, PackageError> {
        self.package.holds(condition, &context! { parameters => Serde(&self.parameters) })
    }

    pub fn constraints(&self, node: &Node) -> Result<Vec<Constraint>, Error> {
        let texts = self.text("placement", Some(node)).split_terminator(';');
        let required = self.package.spec.architecture.map(|architecture| architecture.constraint());
        let constraints: Result<Vec<Constraint>, _> =
            texts.chain(required).map(|text| text.trim().parse()).collect();
        constraints.map_err(|error| Error::Parameter("placement".to_owned(), error.into()))
    }

    /// Refuses a parameter of the type `time` that lies in the future, unless it is unchanged since
    /// the definition `before`.
    pub fn check_times(&self, before: Option<&Definition>, now: Now) -> Result<(), Error> {
        for (name, text) in self.given(ParameterType::Time) {
            let is_future = text
                .parse::<Timestamp>()
                .is_ok_and(|time| time.as_nanosecond() > i128::from(now.unix_ns));
            if is_future && before.is_none_or(|before| before.text(name, None) != text) {
                return Err(Error::Parameter(name.clone(), ValueError::Future(text.into())));
            }
        }
        Ok(())
    }

    /// Returns whether backups go to the storage of the parent role.
    pub fn writes_to_storage(&self) -> bool {
        let storage = self.package.spec.storage.as_ref();
        storage.and_then(|storage| self.parameters.get(&storage.backups)?.as_bool()) == Some(true)
    }

    /// Returns whether the tasks need the storage of the parent role. A restore needs it only
    /// during the first deployment.
    pub fn uses_storage(&self, is_deployed: bool) -> bool {
        let storage = self.package.spec.storage.as_ref();
        let restores = |condition: &String| self.satisfies(condition).unwrap_or(false);

        self.writes_to_storage()
            || (!is_deployed
                && storage.and_then(|storage| storage.restore.as_ref()).is_some_and(restores))
    }

    /// Returns the parameters that name a service, each with that name.
    pub fn uses(&self) -> impl Iterator<Item = (&String, &str)> {
        self.given(ParameterType::Service)
    }

    /// Returns the parameters of a type that are not empty, with their values.
    pub fn given(&self, kind: ParameterType) -> impl Iterator<Item = (&String, &str)> {
        let all = self.package.parameters_of(kind).map(|(name, _)| (name, self.text(name, None)));
        all.filter(|(_, value)| !value.is_empty())
    }

    /// Returns the variables that do not depend on a node. `endpoint` looks up an endpoint of a
    /// used service.
    pub fn scope<'a>(
        &self,
        nodes: impl Iterator<Item = &'a Node>,
        endpoint: impl Fn(&str, &str) -> Option<String>,
    ) -> Scope {
        let mut nodes = Vec::from_iter(nodes.filter(|node| node.location().is_some()));
        nodes.sort_by_key(|node| node.index);
        let of_type = |kind| {
            Value::from_iter(
                nodes.iter().filter(|node| node.kind == kind).map(|node| self.view(node)),
            )
        };

        let uses = self.package.parameters_of(ParameterType::Service).map(|(name, parameter)| {
            let service = self.text(name, None);
            let endpoints =
                parameter.endpoints.iter().map(|key| (key.as_str(), endpoint(service, key)));
            let fields = [("name", Some(service.to_owned()))].into_iter().chain(endpoints);
            (name, (!service.is_empty()).then(|| Value::from_iter(fields)))
        });

        context! {
            service => context! {
                name => self.name.clone(),
                id => self.id.to_string(),
                domain => self.domain(),
            },
            parameters => Serde(&self.parameters),
            passwords => Serde(self.accepted_passwords()),
            nodes => Serde(Value::from_iter(
                self.package.types.iter().map(|kind| (kind, of_type(kind.as_str()))),
            )),
            uses => Serde(Value::from_iter(uses)),
        }
    }

    /// Returns the parameters with a node's own settings.
    pub fn parameters_for(&self, node: &Node) -> Values {
        let mut parameters = self.parameters.clone();
        parameters.extend(node.settings.clone());
        parameters
    }

    /// Adds a node and its settings to `scope`.
    pub fn focus(&self, scope: &Scope, node: &Node) -> Scope {
        context! {
            node => Serde(self.view(node)),
            parameters => Serde(self.parameters_for(node)),
            ..scope.clone()
        }
    }

    /// Returns a node's ports. A port that an update adds is 0 until the node starts with that
    /// update.
    fn ports(&self, node: &Node) -> BTreeMap<String, u16> {
        let mut ports = node.ports.clone();
        for name in self.type_of(node).ports.keys() {
            ports.entry(name.clone()).or_insert(0);
        }
        ports
    }

    /// Returns a node as templates see it.
    pub fn view(&self, node: &Node) -> Value {
        let agent = node.location().map(|volume| &volume.agent);
        let outputs = self.package.spec.tasks().flat_map(|task| &task.output);
        json!({
            "name": node.name,
            "type": node.kind,
            "index": node.index,
            "ports": self.ports(node),
            "host": format!("{}.{}", node.name, self.domain()),
            "address": node.location().map(|volume| volume.address()),
            "id": node.location().map(|volume| &volume.id),
            "rack": agent.and_then(|agent| agent.field("rack").or(agent.field("@zone"))).unwrap_or("default"),
            "attributes": agent.map(|agent| &agent.attributes),
            "volume_mb": node.volume_mb.unwrap_or(node.layout.volume_mb) as u64,
            "mode": node.mode,
            "previous": node.previous.as_ref().map(|volume| json!({ "address": volume.address(), "id": volume.id })),
            "running": node.is_running(),
            "ready": node.is_ready(),
            "leader": node.is_leader(),
            "needs_recovery": node.needs_recovery(),
            "operation": node.operation().map(|operation| operation.to_string()).unwrap_or_default(),
            "outputs": Value::from_iter(outputs.map(|name| (name, node.outputs.get(name).cloned()))),
        })
    }
}
