//! Changes passwords.
//!
//! A password is part of a system's data, so all releases share its value. A request only stores a
//! [`Rotation`]. The plan is derived from that record, and the new password is published when the
//! plan has succeeded.

use std::sync::Arc;

use serde_json::Value;

use super::Service;
use crate::definition::{Definition, Rotation, RotationStage};
use crate::node::Node;
use crate::package::{accept_all, text_of};
use crate::plan::{Header, Origin};
use crate::pod::TaskRole;
use crate::{Error, PasswordError, StepState, Values};

impl Service {
    /// Begins to set the passwords in `new`, and to remove the old values of the passwords in
    /// `retired`.
    pub(crate) fn change_passwords(
        &mut self,
        new: &Values,
        retired: &[String],
    ) -> Result<(), Error> {
        for (name, value) in accept_all(&self.definition.package.spec.parameters, new)? {
            if self.is_held() {
                self.replace_password(&name, text_of(&value))?;
            } else {
                self.set_password(&name, text_of(&value), retired.contains(&name))?;
            }
        }
        for name in retired {
            self.retire_password(name)?;
        }
        self.trigger_rotations();
        Ok(())
    }

    fn set_password(
        &mut self,
        name: &str,
        password: String,
        is_retired: bool,
    ) -> Result<(), Error> {
        let rotation = self.definition.rotations.get(name);
        let pending = rotation.filter(|rotation| rotation.is_setting());
        let wanted =
            pending.map_or(self.definition.text(name, None), |pending| &pending.second_password);
        if password == wanted {
            return Ok(());
        }

        match rotation.map(|rotation| rotation.stage) {
            None => {}
            Some(RotationStage::Overlapping) if is_retired => {}
            Some(RotationStage::Overlapping) => {
                return Err(PasswordError::Overlapping(name.to_owned()).into());
            }
            Some(_) => return Err(PasswordError::Unfinished(name.to_owned()).into()),
        }
        self.check_password(name, &password)?;

        let keeps_old = self.definition.has_overlap(name) && !is_retired;
        let stage = RotationStage::Setting { keeps_old };
        self.definition
            .rotations
            .insert(name.to_owned(), Rotation { second_password: password, stage });
        Ok(())
    }

    /// Publishes a password at once, and forgets the values of a restored record. These may have
    /// leaked and been retired since the backup, so no overlap may make them valid again. The plan
    /// runs after the adoption, because the system may have yet another value.
    fn replace_password(&mut self, name: &str, password: String) -> Result<(), Error> {
        let is_setting = self.definition.rotations.get(name).is_some_and(Rotation::is_setting);
        if password == self.definition.text(name, None) && !is_setting {
            return Ok(());
        }
        self.check_password(name, &password)?;

        self.publish_password(name, &password.as_str().into());
        let rotation = Rotation { second_password: password, stage: RotationStage::Retiring };
        self.definition.rotations.insert(name.to_owned(), rotation);
        Ok(())
    }

    fn check_password(&self, name: &str, password: &str) -> Result<(), Error> {
        self.check_changeable(name)?;

        let mut changed = self.definition.clone();
        changed.parameters.insert(name.to_owned(), password.into());
        // This checks the size of all parameters together.
        changed.set(&Values::new())?;
        changed.rehearse()?;
        Ok(())
    }

    fn retire_password(&mut self, name: &str) -> Result<(), Error> {
        self.check_changeable(name)?;
        let Some(rotation) = self.definition.rotations.get_mut(name) else { return Ok(()) };
        match rotation.stage {
            RotationStage::Overlapping => rotation.stage = RotationStage::Retiring,
            RotationStage::Setting { keeps_old: true } => {
                return Err(PasswordError::Unfinished(name.to_owned()).into());
            }
            RotationStage::Setting { keeps_old: false } | RotationStage::Retiring => {}
        }
        Ok(())
    }

    fn check_changeable(&self, name: &str) -> Result<(), Error> {
        self.definition.package.check_changeable(name)?;
        let is_behind = |node: &&Node| !self.as_applied(node).0.package.can_change(name);
        match self.nodes.values().find(is_behind) {
            Some(node) => Err(PasswordError::OldPackage(node.name.clone()).into()),
            None => Ok(()),
        }
    }

    /// Refuses a package that could not finish a rotation.
    pub(super) fn check_rotations(&self) -> Result<(), PasswordError> {
        let mut rotations = self.definition.rotations.iter();
        match rotations.find(|(name, _)| !self.definition.package.can_change(name)) {
            Some((name, rotation)) if rotation.stage == RotationStage::Overlapping => {
                Err(PasswordError::Overlapping(name.clone()))
            }
            Some((name, _)) => Err(PasswordError::Unfinished(name.clone())),
            None => Ok(()),
        }
    }

    /// Returns the name of the password that a plan changes.
    pub(super) fn password_of(&self, plan: &Header) -> Option<&String> {
        if plan.origin != Origin::Sequel {
            return None;
        }
        self.definition.package.password_of_plan(&plan.name)
    }

    /// Starts the missing plans of rotations.
    pub(super) fn trigger_rotations(&mut self) {
        for (name, plan) in Arc::clone(&self.definition.package).password_plans() {
            let Some(rotation) = self.definition.rotations.get(name) else { continue };
            let is_planned =
                self.plans.iter().any(|plan| self.password_of(&plan.header) == Some(name));
            if self.is_deployed && rotation.stage != RotationStage::Overlapping && !is_planned {
                self.trigger(plan, Origin::Sequel);
            }
        }
    }

    /// Adapts the `definition` of a starting server whose step in a password's plan is still to
    /// come. That plan may wait for a long update, during which clients and peers still use the
    /// earlier password.
    pub(super) fn postpone_rotations(&self, definition: &mut Definition, node: &str) {
        for plan in &self.plans {
            if let Some(name) = self.password_of(&plan.header)
                && plan.steps().any(|step| step.node == node && step.state == StepState::Pending)
            {
                definition.postpone_rotation(name);
            }
        }
    }

    /// Returns whether a hook has yet to end. The task of a cancelled change could still set its
    /// password.
    pub(super) fn is_running_hook(&self) -> bool {
        let mut tasks = self.nodes.values().flat_map(Node::tasks);
        tasks.any(|(_, task)| task.role == TaskRole::Hook && !task.is_unreachable)
    }

    /// Applies the success of a plan, if the plan changes a password.
    pub(super) fn finish_rotation(&mut self, plan: &Header) {
        let Some(name) = self.password_of(plan).cloned() else { return };
        let Some(rotation) = self.definition.rotations.remove(&name) else { return };
        let RotationStage::Setting { keeps_old } = rotation.stage else { return };
        let old = self.definition.text(&name, None).to_owned();
        self.publish_password(&name, &rotation.second_password.into());
        if self.definition.has_overlap(&name) {
            let stage =
                if keeps_old { RotationStage::Overlapping } else { RotationStage::Retiring };
            self.definition.rotations.insert(name, Rotation { second_password: old, stage });
        }
    }

    fn publish_password(&mut self, name: &str, password: &Value) {
        let released = self.releases.by_number.values_mut().map(|release| &mut release.parameters);
        for parameters in released.chain([&mut self.definition.parameters]) {
            if let Some(value) = parameters.get_mut(name) {
                value.clone_from(password);
            }
        }
    }

    /// Applies the cancellation of a plan. Some nodes may have the new password already, so another
    /// run removes it.
    pub(super) fn cancel_rotation(&mut self, plan: &Header) {
        let Some(name) = self.password_of(plan).cloned() else { return };
        if let Some(rotation) = self.definition.rotations.get_mut(&name) {
            rotation.stage = if rotation.is_setting() {
                RotationStage::Retiring
            } else {
                RotationStage::Overlapping
            };
        }
    }

    /// Undoes the changes that have not published their passwords. Returns whether there was such a
    /// change.
    pub(crate) fn roll_back_rotations(&mut self) -> bool {
        let mut is_unfinished = false;
        for (name, plan) in self.definition.package.password_plans() {
            if let Some(rotation) = self.definition.rotations.get_mut(name)
                && rotation.is_setting()
            {
                rotation.stage = RotationStage::Retiring;
                self.plans
                    .retain(|run| run.header.origin != Origin::Sequel || run.header.name != *plan);
                is_unfinished = true;
            }
        }

        self.trigger_rotations();
        is_unfinished
    }

    /// Refuses a rollback during a retirement, which the rollback would not undo.
    pub(crate) fn check_no_retirement(&self) -> Result<(), PasswordError> {
        let mut rotations = self.definition.rotations.iter();
        match rotations.find(|(_, rotation)| rotation.stage == RotationStage::Retiring) {
            Some((name, _)) => Err(PasswordError::Unfinished(name.clone())),
            None => Ok(()),
        }
    }

    pub(super) fn rotation_warnings(&self) -> Vec<String> {
        let service = self.name();
        let describe = |(name, rotation): (&String, &Rotation)| match rotation.stage {
            RotationStage::Overlapping if !self.definition.has_overlap(name) => format!(
                "nodes may refuse {name}, because a cancelled change was not undone; run `mezzo service update {service} --retire {name}`"
            ),
            RotationStage::Overlapping => format!(
                "{name} has a second valid value; when no client uses that value, run `mezzo service update {service} --retire {name}`"
            ),
            _ => format!("{name} is changing; `mezzo service status {service}` shows the progress"),
        };
        self.definition.rotations.iter().map(describe).collect()
    }

    /// Describes how the rotations of this draft differ from those of the service `old`.
    pub(super) fn rotation_effects(&self, old: &Service) -> Vec<String> {
        let mut effects = Vec::new();
        for (name, Rotation { stage, .. }) in &self.definition.rotations {
            if old.definition.rotations.get(name).is_some_and(|before| before.stage == *stage) {
                continue;
            }
            effects.push(match stage {
                RotationStage::Setting { keeps_old: true } => {
                    format!("change {name}, and keep its old value valid")
                }
                RotationStage::Setting { keeps_old: false } => {
                    format!("change {name}, and refuse its old value")
                }
                RotationStage::Overlapping => format!("keep the second value of {name}"),
                RotationStage::Retiring => format!("accept only the published value of {name}"),
            });
        }
        effects
    }
}
