//! Parses seccomp profiles in the JSON format of Docker, Podman and Mesos.

use libseccomp::error::SeccompError;
use libseccomp::{
    ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall,
};
use serde::Deserialize;

use super::ProfileError;
use crate::isolators::parse_capabilities;

/// EPERM, the default errno of a denied call.
const DEFAULT_ERRNO: i32 = 1;
/// The libseccomp optimization level that builds a binary search tree instead of a list.
const OPTIMIZE_BINARY_TREE: u32 = 2;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Profile {
    default_action: String,
    default_errno_ret: Option<i32>,
    #[serde(default)]
    arch_map: Vec<Architecture>,
    /// Legacy form of `archMap`.
    #[serde(default)]
    architectures: Vec<String>,
    #[serde(default)]
    syscalls: Vec<Rule>,
}

/// An architecture and the sub-architectures whose programs it can run.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Architecture {
    architecture: String,
    sub_architectures: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    names: Vec<String>,
    /// Legacy form of `names`.
    name: Option<String>,
    action: String,
    errno_ret: Option<i32>,
    args: Option<Vec<Argument>>,
    /// The rule applies only if all these conditions hold.
    #[serde(default)]
    includes: Conditions,
    /// The rule does not apply if any of these conditions holds.
    #[serde(default)]
    excludes: Conditions,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Argument {
    index: u32,
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Conditions {
    caps: Option<Vec<String>>,
    /// Architectures, by their Go names.
    arches: Option<Vec<String>>,
    min_kernel: Option<String>,
}

impl Profile {
    /// Makes the system call `call` fail with EPERM, and removes it from all other rules.
    pub(super) fn deny(&mut self, call: &str) {
        for rule in &mut self.syscalls {
            rule.names.retain(|name| name != call);
            rule.name.take_if(|name| name == call);
        }
        let names = vec![call.to_owned()];
        let action = "SCMP_ACT_ERRNO".to_owned();
        self.syscalls.push(Rule { names, action, ..Rule::default() });
    }

    pub(super) fn add_rules_of(&mut self, other: Profile) {
        self.syscalls.extend(other.syscalls);
    }

    pub(super) fn filter(&self, capabilities: u64) -> Result<ScmpFilterContext, ProfileError> {
        let default = action(&self.default_action, self.default_errno_ret)?;
        let mut filter = ScmpFilterContext::new(default)?;
        filter.set_ctl_optimize(OPTIMIZE_BINARY_TREE)?;

        let native = ScmpArch::native();
        let parse_all =
            |names: &[String]| names.iter().map(|name| name.parse()).collect::<Vec<_>>();
        let arch_entries = self.arch_map.iter();
        let is_native = |name: &str| name.parse().is_ok_and(|arch: ScmpArch| arch == native);
        let native_entries = arch_entries.filter(|entry| is_native(&entry.architecture));
        let sub_architectures = native_entries
            .flat_map(|entry| parse_all(entry.sub_architectures.as_deref().unwrap_or_default()));
        for architecture in sub_architectures.chain(parse_all(&self.architectures)) {
            filter.add_arch(architecture?)?;
        }

        let applies = |rule: &&Rule| {
            rule.includes.evaluate(capabilities).all(|holds| holds)
                && !rule.excludes.evaluate(capabilities).any(|holds| holds)
        };
        for rule in self.syscalls.iter().filter(applies) {
            rule.add(default, &mut filter)
                .map_err(|source| ProfileError::Rule { names: rule.names.join(", "), source })?;
        }
        Ok(filter)
    }
}

impl Rule {
    fn add(&self, default: ScmpAction, filter: &mut ScmpFilterContext) -> Result<(), SeccompError> {
        let action = action(&self.action, self.errno_ret)?;
        if action == default {
            // libseccomp rejects rules that repeat the default action.
            return Ok(());
        }

        let arguments = self.args.as_deref().unwrap_or_default();
        let arguments = arguments.iter().map(Argument::compare).collect::<Result<Vec<_>, _>>()?;
        for name in self.names.iter().chain(&self.name) {
            let Ok(call) = ScmpSyscall::from_name(name) else { continue };
            if self.has_alternative_conditions() {
                for argument in &arguments {
                    filter.add_rule_conditional(action, call, &[*argument])?;
                }
            } else {
                filter.add_rule_conditional(action, call, &arguments)?;
            }
        }
        Ok(())
    }

    /// Returns whether the rule has several conditions on the same system call argument. As in
    /// runc, such a rule matches if any one of its conditions holds, instead of all conditions.
    fn has_alternative_conditions(&self) -> bool {
        let arguments = self.args.as_deref().unwrap_or_default();
        let indices = arguments.iter().map(|argument| argument.index);
        indices.collect::<std::collections::BTreeSet<_>>().len() < arguments.len()
    }
}

impl Argument {
    fn compare(&self) -> Result<ScmpArgCompare, SeccompError> {
        let Argument { index, value, value_two, op } = self;
        Ok(match op.parse()? {
            ScmpCompareOp::MaskedEqual(_) => {
                ScmpArgCompare::new(*index, ScmpCompareOp::MaskedEqual(*value), *value_two)
            }
            op => ScmpArgCompare::new(*index, op, *value),
        })
    }
}

impl Conditions {
    /// Returns for each condition of a seccomp rule whether it holds. Conditions test the machine's
    /// architecture, the kernel version, or the container's capability set `granted`.
    fn evaluate(&self, granted: u64) -> impl Iterator<Item = bool> {
        let has = move |name: &String| parse_capabilities(name).is_ok_and(|bit| granted & bit != 0);
        let caps = self.caps.iter().flatten().map(has);
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let arches =
            self.arches.iter().map(move |names| names.iter().any(|name| name == architecture));
        let kernel =
            self.min_kernel.iter().map(|minimum| version(&running_kernel()) >= version(minimum));

        caps.chain(arches).chain(kernel)
    }
}

fn running_kernel() -> String {
    let name = nix::sys::utsname::uname();
    name.map(|name| name.release().to_string_lossy().into_owned()).unwrap_or_default()
}

/// Parses the major and minor number of a kernel version, such as 4 and 8 from `4.8` or
/// `4.8.0-2-amd64`.
fn version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse().ok());
    Some((numbers.next()?, numbers.next().unwrap_or(0)))
}

fn action(name: &str, errno: Option<i32>) -> Result<ScmpAction, SeccompError> {
    ScmpAction::from_str(name, Some(errno.unwrap_or(DEFAULT_ERRNO)))
}

#[cfg(test)]
mod tests {
    use super::super::Filter;
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        assert!(version("6.18.44-fc-v5701") > version("4.8"));
        assert!(version("4.10") > version("4.8"));
        assert_eq!(version("4"), Some((4, 0)));
        assert_eq!(version(""), None);
    }

    #[test]
    fn parses_current_and_legacy_profiles() {
        let rule = |rule: &str| {
            format!(
                r#"{{"defaultAction": "SCMP_ACT_ERRNO", "architectures": ["SCMP_ARCH_X86"], "syscalls": [{rule}]}}"#
            )
        };
        let filter = |text: &str, capabilities| Filter::new(&rule(text), capabilities);
        let size =
            |text: &str, capabilities| filter(text, capabilities).expect(text).program().len();

        let empty_size = size("", 0);
        assert!(
            size(r#"{"names": ["read", "write"], "action": "SCMP_ACT_ALLOW"}"#, 0) > empty_size
        );
        assert!(
            size(r#"{"name": "read", "action": "SCMP_ACT_ALLOW", "args": null}"#, 0) > empty_size
        );

        let admin_only_rule = r#"{"names": ["mount"], "action": "SCMP_ACT_ALLOW", "args": [], "includes": {"caps": ["CAP_SYS_ADMIN"]}}"#;
        assert_eq!(size(admin_only_rule, 0), empty_size);
        assert!(size(admin_only_rule, 1 << 21) > empty_size);

        for ignored in [
            r#"{"names": ["of_next_year"], "action": "SCMP_ACT_ALLOW"}"#,
            r#"{"names": ["read"], "action": "SCMP_ACT_ERRNO"}"#,
            r#"{"names": ["pidfd_getfd"], "action": "SCMP_ACT_ALLOW"}"#,
            r#"{"name": "pidfd_getfd", "action": "SCMP_ACT_ALLOW"}"#,
            r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "includes": {"minKernel": "99.0"}}"#,
            r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "excludes": {"minKernel": "3.0"}}"#,
            r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "includes": {"arches": ["s390x"]}}"#,
        ] {
            assert_eq!(size(ignored, 0), empty_size, "{ignored}");
        }

        filter(r#"{"names": ["read"], "action": "SCMP_ACT_WISH"}"#, 0).expect_err("no action");
        Filter::new("{}", 0).expect_err("no default action");
    }

    /// The effect of the filters is tested with real tasks in `tests/e2e/attacks/escapes.rs`.
    #[test]
    fn built_in_profiles_are_valid() {
        let unprivileged = Filter::for_tasks(0).expect("valid");
        let with_admin = Filter::for_tasks(u64::MAX).expect("valid");
        assert!(with_admin.program().len() < unprivileged.program().len());
        Filter::for_agent().expect("valid");
    }
}
