//! The state of a password that is changing. The parameter itself always has the password that
//! clients should use.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Definition, MASK};
use crate::package::Texts;

/// A second password that the system may accept besides the parameter's value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Rotation {
    pub second_password: String,
    pub stage: RotationStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RotationStage {
    /// The package's plan sets the second password, which then becomes the parameter's value.
    Setting { keeps_old: bool },
    /// Both passwords are valid, and no plan runs.
    Overlapping,
    /// The package's plan removes the second password.
    Retiring,
}

impl Rotation {
    pub fn is_setting(&self) -> bool {
        matches!(self.stage, RotationStage::Setting { .. })
    }

    fn new_and_old<'a>(&'a self, published: &'a str) -> [&'a str; 2] {
        let second = self.second_password.as_str();
        if self.is_setting() { [second, published] } else { [published, second] }
    }
}

impl Definition {
    /// With `overlap`, the published password is never refused, because peers and hooks may log in
    /// with it.
    fn accepts_both(&self, name: &str, rotation: &Rotation) -> bool {
        self.has_overlap(name) && rotation.stage != RotationStage::Retiring
    }

    pub fn has_overlap(&self, name: &str) -> bool {
        self.package.spec.parameters.get(name).is_some_and(|parameter| parameter.overlap)
    }

    /// Returns the variable `passwords` of templates: the values that the system must accept, the
    /// newest first.
    pub(super) fn accepted_passwords(&self) -> Value {
        let accepted = |name: &str| {
            let published = self.text(name, None);
            let Some(rotation) = self.rotations.get(name) else { return vec![published] };
            let [new, old] = rotation.new_and_old(published);
            if self.accepts_both(name, rotation) { vec![new, old] } else { vec![new] }
        };
        Value::from_iter(self.package.password_plans().map(|(name, _)| (name, accepted(name))))
    }

    /// Keeps the value of `name` in `passwords` that its plan would remove.
    pub fn postpone_rotation(&mut self, name: &str) {
        if !self.has_overlap(name) {
            self.rotations.remove(name);
        } else if let Some(rotation) = self.rotations.get_mut(name)
            && rotation.stage == RotationStage::Retiring
        {
            rotation.stage = RotationStage::Overlapping;
        }
    }

    /// Returns the environment variables for the plan of the password `name`.
    pub fn rotation_variables(&self, name: &str) -> Texts {
        let Some(rotation) = self.rotations.get(name) else { return Texts::new() };
        let [new, old] = rotation.new_and_old(self.text(name, None));
        Texts::from([
            ("NEW_PASSWORD".to_owned(), new.to_owned()),
            ("OLD_PASSWORD".to_owned(), old.to_owned()),
            ("KEEP_OLD_PASSWORD".to_owned(), self.accepts_both(name, rotation).to_string()),
        ])
    }

    /// Returns the definition for fingerprints, so that a new password restarts no node.
    pub(super) fn without_changeable_passwords(&self) -> Definition {
        let mut definition = self.clone();
        definition.rotations.clear();
        for (name, _) in self.package.password_plans() {
            definition.parameters.insert(name.clone(), MASK.into());
        }
        definition
    }
}
