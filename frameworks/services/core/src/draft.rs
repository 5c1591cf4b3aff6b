//! The result of a command, before it takes effect.

use std::sync::Arc;

use mezzo_harms::Harm;
use mezzo_journal::{Kind, Note, Subject, SubjectKind};
use serde_json::Value;

use crate::api::{Changes, NodeAction, PackageSource};
use crate::context::Context;
use crate::definition::Definition;
use crate::ids::ServiceId;
use crate::package::{default_image, text_of};
use crate::plan::Origin;
use crate::service::harms_of_change;
use crate::{
    Command, Error, Package, ParameterType, PasswordError, PortRequest, Service, ValueError, Values,
};

/// Maximum length of a chain of services that use each other. Rendering follows the chain
/// recursively.
const USES_DEPTH_MAX: usize = 4;

/// Maximum length of a service's name, which shares a DNS label with the name of a node.
const NAME_BYTES_MAX: usize = 40;

/// Services as they would be after a command. The shell checks the caller's permissions for them.
pub struct Draft {
    pub service: Service,
    /// The services that the profile `dev` creates, each after the services that it uses.
    pub dependencies: Vec<Service>,
    /// The ports that the shell must check against the master's list of agents.
    pub new_ports: Vec<PortRequest>,
    /// The effects that the author must confirm.
    pub harms: Vec<Harm>,
    /// The entry for the journal.
    pub(crate) note: Note,
}

struct Drafter<'a> {
    cx: &'a Context,
    is_local: bool,
    /// The name in the command, with which the names of dependencies begin.
    root: &'a str,
    random: &'a mut dyn FnMut() -> u128,
    dependencies: Vec<Service>,
}

impl Draft {
    pub(crate) fn new(
        cx: &Context,
        is_local: bool,
        name: &str,
        command: Command,
        deleted: &[String],
        random: &mut dyn FnMut() -> u128,
    ) -> Result<Draft, Error> {
        if let Some(unreadable) = cx.unreadable.get(name) {
            return Err(unreadable.refusal(name));
        }
        if cx.unmanaged().has(name) && !cx.services.contains_key(name) {
            return Err(Error::Unmanaged(name.to_owned()));
        }

        let mut drafter = Drafter { cx, is_local, root: name, random, dependencies: Vec::new() };
        let mut service = match command {
            Command::Create(_) => drafter.blank(name)?,
            _ => cx
                .services
                .get(name)
                .cloned()
                .ok_or_else(|| Error::UnknownService(name.to_owned()))?,
        };

        let summary = command.describe();
        let is_rollback = matches!(command, Command::Rollback);
        let redefines = matches!(
            command,
            Command::Create(_)
                | Command::Update(_)
                | Command::Rollback
                | Command::AddNodes(_)
                | Command::Nodes { action: NodeAction::Update, .. }
        );

        match command.clone() {
            Command::Delete { force: false, .. } if service.is_held() => {
                return Err(Error::DeletionHeld(name.to_owned()));
            }
            Command::Delete { data, force } => {
                check_unused(cx, name, data, deleted)?;
                service.delete(data, force);
            }
            Command::Adopt { executors, force } => service.adopt(&executors, force, cx)?,
            Command::AddNodes(_) | Command::Nodes { .. } | Command::Run { .. }
                if service.is_held() =>
            {
                return Err(Error::Held(name.to_owned()));
            }
            _ if service.is_deleted() => return Err(Error::Deleted(name.to_owned())),
            Command::Create(changes) | Command::Update(changes) => {
                if !keeps_release(&changes, &service.definition().package) {
                    service.releases_mut().is_cancelled = false;
                }
                let outcome = drafter.configure(&mut service, changes);
                outcome.map_err(|refusal| suggest_built_in_package(cx, name, refusal))?;
            }
            Command::Rollback => drafter.roll_back(&mut service)?,
            Command::AddNodes(new) => {
                service.add_nodes(&new)?;
                service.configure(&Values::new())?;
            }
            Command::Nodes { action, selection, force } => {
                service.act_on_nodes(action, &selection, force)?;
            }
            Command::Run { plan, arguments } => {
                if let Some(password) = service.definition().package.password_of_plan(&plan) {
                    return Err(PasswordError::ManualRun(password.clone()).into());
                }
                service.run_plan(&plan, Origin::Manual, &arguments)?;
            }
            Command::Plan { action, plan, force } => {
                service.act_on_plans(action, plan.as_deref(), force)?;
            }
        }

        let subject = Subject::new(SubjectKind::Service, name, service.role());
        let kind = if is_rollback { Kind::Rollback } else { Kind::Change };
        let note = Note::new(subject, kind, summary);

        let old = cx.services.get(name);
        let harms = old.map(|old| harms_of_change(old, &service, &command)).unwrap_or_default();
        let dependencies = drafter.dependencies;
        let mut draft = Draft { service, dependencies, new_ports: Vec::new(), harms, note };
        if redefines {
            draft.check_sizes(cx)?;
            // A rollback repairs a running service, and only adds the copy of a stored release.
            if !is_rollback {
                cx.ledger.check_shares(&draft.service, &draft.dependencies)?;
                draft.new_ports = draft.find_new_ports(cx)?;
            }
        }
        Ok(draft)
    }

    /// Names the author of the command.
    #[must_use]
    pub fn by(self, author: Option<&str>) -> Draft {
        Draft { note: self.note.author(author), ..self }
    }

    fn find_new_ports(&self, cx: &Context) -> Result<Vec<PortRequest>, Error> {
        let mut requests = Vec::new();
        for service in self.dependencies.iter().chain([&self.service]) {
            requests.push(service.new_ports(&cx.services)?);
        }
        requests.retain(|request| !request.is_empty());
        Ok(requests)
    }

    fn check_sizes(&self, cx: &Context) -> Result<(), Error> {
        for service in self.dependencies.iter().chain([&self.service]) {
            cx.ledger.check_record(service)?;
            service.check_launches(cx.services.get(service.name()))?;
        }
        Ok(())
    }
}

impl Drafter<'_> {
    fn find(&self, name: &str) -> Option<&Service> {
        let mut services = self.dependencies.iter().chain(self.cx.services.get(name));
        services.find(|service| service.name() == name && !service.is_deleted())
    }

    /// Returns a service without a package, or the deleted service whose data was kept.
    fn blank(&mut self, name: &str) -> Result<Service, Error> {
        if let Some(mut service) = self.cx.services.get(name).cloned() {
            service.revive()?;
            return Ok(service);
        }

        if self.cx.unreadable.contains_key(name) || self.cx.unmanaged().has(name) {
            return Err(Error::Exists(name.to_owned()));
        }
        if name.len() > NAME_BYTES_MAX
            || !name.starts_with(char::is_lowercase)
            || mezzo_types::dns_label(name) != name
        {
            return Err(Error::Name(name.to_owned()));
        }

        let id = ServiceId((self.random)());
        Ok(Service::new(Definition { name: name.to_owned(), id, ..Definition::default() }))
    }

    fn configure(&mut self, service: &mut Service, changes: Changes) -> Result<(), Error> {
        let before = service.definition().clone();
        let package = self.package(&before.package, changes.package)?;
        service.definition_mut().package = Arc::clone(&package);

        let profiles = &package.spec.profiles;
        let mut values = match &changes.profile {
            Some(name) => profiles
                .get(name)
                .cloned()
                .ok_or_else(|| Error::unknown("profile", name, profiles.keys()))?,
            None => Values::new(),
        };
        // A profile only supplies defaults. It must not shrink a service that already has data.
        let stored = &service.definition().parameters;
        values.retain(|name, _| !stored.contains_key(name));
        values.extend(changes.parameters.clone());

        values.extend(service.inheritance(&changes.parameters, &self.cx.services)?);
        self.generate_passwords(service.definition_mut(), &changes.generate, &mut values)?;
        let new_passwords = Values::from_iter(values.extract_if(.., |name, _| {
            package.can_change(name) && before.parameters.contains_key(name)
        }));

        if changes.profile.as_deref() == Some("dev") {
            if self.is_local {
                values.entry("insecure".to_owned()).or_insert(true.into());
            }
            self.create_dependencies(service.definition(), &mut values)?;
        }

        service.configure(&values)?;
        service.confirm_retention(&changes.parameters);
        check_counts(&before, service.definition(), &changes.parameters)?;
        self.check_uses(service.definition(), 0)?;
        service.check_join(&self.cx.services)?;
        service.change_passwords(&new_passwords, &changes.retire)
    }

    /// Adds the `requested` passwords to `values`, and the passwords that the definition lacks.
    fn generate_passwords(
        &mut self,
        definition: &mut Definition,
        requested: &[String],
        values: &mut Values,
    ) -> Result<(), Error> {
        let mut generate = || Value::from(format!("{:032x}", (self.random)()));
        for name in requested {
            definition.package.check_changeable(name)?;
            if values.insert(name.clone(), generate()).is_some() {
                return Err(Error::Parameter(name.clone(), ValueError::SetAndGenerated));
            }
        }

        for (name, parameter) in definition.package.parameters_of(ParameterType::Password) {
            let dropped = definition.dropped_passwords.remove(name);
            let is_missing =
                !definition.parameters.contains_key(name) && !values.contains_key(name);
            if is_missing && (dropped.is_some() || parameter.default.is_none()) {
                values.insert(name.clone(), dropped.unwrap_or_else(&mut generate));
            }
        }
        Ok(())
    }

    fn roll_back(&self, service: &mut Service) -> Result<(), Error> {
        let has_undone_password = service.roll_back_rotations();
        // The user means the change of the password, and not an earlier update that has succeeded.
        if service.releases().is_stable() {
            if has_undone_password {
                return Ok(());
            }
            service.check_no_retirement()?;
        }

        let before = service.definition().clone();
        let (package, mut parameters) = service.begin_rollback()?;
        let mut dropped = Values::new();
        for (name, password) in before.given(ParameterType::Password) {
            if !package.spec.parameters.contains_key(name) {
                dropped.insert(name.clone(), password.into());
            }
        }
        check_successor(&before.package, &package, &dropped)?;
        service.definition_mut().dropped_passwords.extend(dropped);

        // A dropped link stays dropped, because an unrelated service may have the joined service's
        // name by now.
        for (name, parameter) in package.parameters_of(ParameterType::Service) {
            if !parameter.inherit.is_empty() {
                parameters.remove(name);
            }
        }

        service.definition_mut().package = package;
        service.configure(&parameters)?;
        service.doubt_shorter_retention(&before);
        check_counts(&before, service.definition(), &Values::new())?;
        self.check_uses(service.definition(), 0)
    }

    fn package(
        &self,
        current: &Arc<Package>,
        source: Option<PackageSource>,
    ) -> Result<Arc<Package>, Error> {
        let built_in = &self.cx.config.packages;
        let is_new = current.types.is_empty();
        let package = Package::try_from(match source {
            None if is_new => return Err(Error::unknown("package", "", built_in.keys())),
            None => return Ok(Arc::clone(current)),
            Some(PackageSource::Files(files)) => files,
            Some(PackageSource::BuiltIn(name)) => built_in
                .get(&name)
                .cloned()
                .ok_or_else(|| Error::unknown("package", &name, built_in.keys()))?,
        })?;

        if !is_new {
            check_successor(current, &package, &Values::new())?;
        }
        Ok(Arc::new(package))
    }

    /// Creates the required services that `values` does not name, from built-in packages.
    fn create_dependencies(
        &mut self,
        definition: &Definition,
        values: &mut Values,
    ) -> Result<(), Error> {
        let mut inherited = values.clone();
        inherited.retain(|name, _| {
            ["runtime", "image", "path", "mirror", "placement", "insecure"].contains(&name.as_str())
        });
        let default = || definition.package.spec.parameters.get("role")?.default.as_ref();
        let role = values.get("role").or(definition.parameters.get("role")).or_else(default);
        let role = role.map(text_of).unwrap_or_default();
        inherited.insert("role".to_owned(), role.clone().into());

        for (key, parameter) in definition.package.parameters_of(ParameterType::Service) {
            let name = format!("{}-{}", self.root, parameter.package);
            let is_named = values.contains_key(key)
                || definition.parameters.get(key).is_some_and(|stored| *stored != name);
            if parameter.default.is_some() || is_named {
                continue;
            }

            // Another team may have taken the name. Its service would get this service's data, and
            // could supply its software.
            if self.find(&name).is_some_and(|found| found.definition().text("role", None) != role) {
                return Err(Error::Exists(name));
            }
            if self.find(&name).is_none() {
                let mut service = self.blank(&name)?;
                let package = Some(PackageSource::BuiltIn(parameter.package.clone()));
                let mut parameters = inherited.clone();
                let used = self.cx.config.packages.get(&parameter.package);
                if used.and_then(default_image) != default_image(&definition.package.files) {
                    parameters.remove("image");
                }
                let profile = Some("dev".to_owned());
                let changes = Changes { package, profile, parameters, ..Changes::default() };
                self.configure(&mut service, changes)?;
                self.dependencies.push(service);
            }
            values.insert(key.clone(), name.into());
        }
        Ok(())
    }

    fn check_uses(&self, definition: &Definition, depth: usize) -> Result<(), Error> {
        Error::check_limit("levels of services that use each other", depth, USES_DEPTH_MAX)?;
        for (key, name) in definition.uses() {
            let wanted = &definition.package.spec.parameters[key];
            let found = if name == self.root { None } else { self.find(name) };
            let used = found.map(Service::definition).filter(|used| {
                let spec = &used.package.spec;
                spec.name == wanted.package
                    && wanted.endpoints.iter().all(|key| spec.endpoints.contains_key(key))
            });
            let Some(used) = used else {
                let error = ValueError::unusable_service(name, found, &wanted.package);
                return Err(Error::Parameter(key.clone(), error));
            };
            self.check_uses(used, depth + 1)?;
        }
        Ok(())
    }
}

/// Refuses the deletion of a service that has a user outside `deleted`.
fn check_unused(cx: &Context, name: &str, data: bool, deleted: &[String]) -> Result<(), Error> {
    let readable = cx
        .services
        .iter()
        .filter(|(_, user)| user.depends_on(name) && (data || !user.is_deleted()));
    let unreadable = cx.unreadable.iter().filter(|(_, user)| user.may_use(name));
    let mut users = readable.map(|(user, _)| user).chain(unreadable.map(|(user, _)| user));
    match users.find(|user| !deleted.contains(user)) {
        Some(user) => Err(Error::InUse { user: user.clone(), used: name.to_owned() }),
        None => Ok(()),
    }
}

/// Adds advice to a refusal that an older copy of a built-in package may have caused.
fn suggest_built_in_package(cx: &Context, name: &str, refusal: Error) -> Error {
    let Some(service) = cx.services.get(name) else { return refusal };
    let copy = &service.definition().package;
    let differs = cx.config.packages.get(&copy.spec.name).is_some_and(|files| *files != copy.files);
    match refusal {
        Error::Unknown { kind: "parameter", .. }
        | Error::Parameter(_, ValueError::FixedPassword)
            if differs =>
        {
            Error::OlderPackage {
                refusal: Box::new(refusal),
                service: name.to_owned(),
                package: copy.spec.name.clone(),
            }
        }
        _ => refusal,
    }
}

/// Returns whether `changes` names numbers of nodes or passwords, and nothing else.
fn keeps_release(changes: &Changes, package: &Package) -> bool {
    let mut names =
        changes.parameters.keys().chain(&changes.generate).chain(&changes.retire).peekable();
    changes.package.is_none()
        && names.peek().is_some()
        && names.all(|name| package.is_count(name) || package.can_change(name))
}

/// The new package may only lack the passwords in `saved`.
fn check_successor(current: &Package, new: &Package, saved: &Values) -> Result<(), Error> {
    // Under another type, the status would show a password. A dropped password would be lost for a
    // rollback.
    let keeps_passwords = current.parameters_of(ParameterType::Password).all(|(name, _)| {
        saved.contains_key(name)
            || new.parameters_of(ParameterType::Password).any(|(other, _)| other == name)
    });
    let keeps_types = current.types.iter().all(|kind| new.types.contains(kind));
    if keeps_passwords && keeps_types && new.spec.name == current.spec.name {
        Ok(())
    } else {
        Err(Error::OtherPackage(current.spec.name.clone()))
    }
}

/// Refuses a new package that lowers a node count by itself, because removing a node deletes its
/// volume.
fn check_counts(before: &Definition, after: &Definition, given: &Values) -> Result<(), Error> {
    // The user's parameters can also remove nodes through `when`.
    let mut requested = before.clone();
    let changes = after.parameters.clone().into_iter().filter(|(name, _)| given.contains_key(name));
    requested.parameters.extend(changes);

    for (name, kind) in &after.package.spec.nodes {
        let count = before.package.spec.nodes.get(name).map_or(0, |kind| requested.count(kind));
        if after.count(kind) < count && !given.contains_key(&kind.count) {
            return Err(Error::FewerNodes(name.clone()));
        }
    }
    Ok(())
}
