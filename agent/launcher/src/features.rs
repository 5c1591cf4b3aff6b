//! Features that a request can require from the launcher.
//!
//! Agent and launcher may be of different versions. An old launcher ignores a field that it does
//! not know, and would start a container without the protection that the field asks for. So each
//! request names the features that it cannot do without, and a launcher refuses a request with a
//! feature that it does not support. A new field needs a new feature here if ignoring the field
//! would be wrong.
//!
//! # Add an attribute of the process
//! `git grep no_new_privileges agent` shows all places that handle an existing attribute.
//!
//! 1. Add a field with a new number to `ProcessSpec` in `agent/container/src/process.rs`, and apply
//!    it in `child.rs`.
//! 2. Add a feature to `NAMES`. Set its bit in `LauncherClient::launch_then` when the field is set.
//! 3. Add the attribute to `CommandContext` in `context.rs`, or a framework could bypass it by
//!    running its code as a health check. The agent writes that struct to a file, so the attribute
//!    must not be a secret.

use std::fmt;

use mezzo_agent_container::ProcessSpec;

/// Error text for an unknown request type. Agents compare this text, so it must not change.
pub(crate) const UNKNOWN_REQUEST: &str = "the request asks for nothing that this launcher knows";

/// Number of bits in [`Features::BASELINE`]. Running launchers know these bits, so they must not
/// get a new meaning.
const BASELINE_BITS: usize = 18;

/// Names of the features after the baseline, in the order of their bits. Add new names only at the
/// end.
const NAMES: &[&str] = &["owners of secrets", "kernel parameters"];

/// A set of features, one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features(pub u64);

impl Features {
    /// The features that every supported launcher has. Each request requires all of them, so that
    /// an older launcher refuses the request instead of ignoring some of its fields.
    pub const BASELINE: Features = Features((1 << BASELINE_BITS) - 1);

    /// Returns the features that a launch requires.
    pub fn of_launch(spec: &ProcessSpec) -> Features {
        let needs: [bool; NAMES.len()] = [!spec.secret_owners.is_empty(), !spec.sysctls.is_empty()];
        let bits = (BASELINE_BITS..).zip(needs).map(|(bit, needed)| u64::from(needed) << bit);
        Features(Self::BASELINE.0 | bits.sum::<u64>())
    }

    /// The features of this set that this version does not support.
    pub fn unsupported(self) -> Features {
        Features(self.0 & !((1 << (BASELINE_BITS + NAMES.len())) - 1))
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for bit in (0..u64::BITS as usize).filter(|bit| self.0 >> bit & 1 == 1) {
            f.write_str(separator)?;
            match bit.checked_sub(BASELINE_BITS).and_then(|index| NAMES.get(index)) {
                Some(name) => f.write_str(name)?,
                None => write!(f, "feature {bit}")?,
            }
            separator = ", ";
        }
        Ok(())
    }
}

/// The part of a request that an older launcher does not support. The agent words the error,
/// because that launcher does not know the names of the features that it lacks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unsupported {
    Features(Features),
    Request,
}

impl Unsupported {
    /// Decodes a refusal. Returns `None` if the refusal has another cause.
    pub fn of(message: &str, features: Features) -> Option<Self> {
        if features.0 & Features::BASELINE.0 != 0 {
            return Some(Self::Request);
        }
        if !features.is_empty() {
            return Some(Self::Features(features));
        }
        (message == UNKNOWN_REQUEST).then_some(Self::Request)
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing: &dyn fmt::Display = match self {
            Self::Features(features) => features,
            Self::Request => &"requests of this agent",
        };
        write!(
            f,
            "the running mezzo-launcher is too old: it does not support {missing}; restart the \
             agent to upgrade it, and see the agent's log if that fails"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_baseline_but_no_unknown_feature() {
        assert!(Features::BASELINE.unsupported().is_empty());
        let bit = BASELINE_BITS + NAMES.len();
        let unsupported = Features(Features::BASELINE.0 | (1 << bit)).unsupported();
        assert_eq!(unsupported.to_string(), format!("feature {bit}"));
    }

    #[test]
    fn launch_requires_only_the_features_that_it_uses() {
        let mut spec = ProcessSpec::default();
        assert_eq!(Features::of_launch(&spec), Features::BASELINE);
        spec.sysctls.insert("kernel.shmmax".to_owned(), "1".to_owned());
        let added = Features(Features::of_launch(&spec).0 & !Features::BASELINE.0);
        assert_eq!(added.to_string(), "kernel parameters");
    }

    #[test]
    fn explains_refusals_of_old_launchers_only() {
        let explain =
            |message: &str, features| Unsupported::of(message, features).unwrap().to_string();
        assert_eq!(Unsupported::of("no such container", Features::default()), None);
        let old = explain(UNKNOWN_REQUEST, Features::default());
        assert!(old.contains("does not support requests of this agent; restart"), "{old}");
        let missing = explain("", Features(1 << 63));
        assert!(missing.contains("does not support feature 63; restart"), "{missing}");
    }

    #[test]
    fn launcher_without_the_baseline_is_too_old() {
        // Such a launcher knows at most 16 features, and names the others in its refusal.
        let refused = Features(Features::BASELINE.0 & !0xffff);
        assert_eq!(Unsupported::of("", refused), Some(Unsupported::Request));
    }
}
