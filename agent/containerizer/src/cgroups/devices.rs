//! Device access control with the v1 devices controller. This is the fallback for eBPF; v2 has no
//! such controller.

use std::collections::BTreeMap;
use std::path::Path;

use mezzo_agent_accounting::{Access, Device, DeviceKind, SAFE_DEVICES};

use super::{CgroupError, files};

/// Restricts the cgroup `dir` to `SAFE_DEVICES` and `devices`, then verifies the result in
/// `devices.list`. If the rules have to change, all devices are denied for a moment. Such a change
/// fails if the cgroup has child cgroups.
pub(super) fn set(dir: &Path, devices: &[Device]) -> Result<(), CgroupError> {
    let mut wanted = rules(devices);
    wanted.sort_unstable();

    let path = dir.join("devices.list");
    let read_rules = || {
        let mut found: Vec<String> = files::read(&path)?.lines().map(str::to_owned).collect();
        found.sort_unstable();
        Ok::<_, CgroupError>(found)
    };
    if read_rules()? == wanted {
        return Ok(());
    }

    files::write(&dir.join("devices.deny"), "a")?;
    let allow = dir.join("devices.allow");
    // The kernel accepts only one rule per write.
    for rule in &wanted {
        files::write(&allow, rule)?;
    }

    let found = read_rules()?;
    if found == wanted {
        return Ok(());
    }
    Err(CgroupError::NotApplied { path, wanted: wanted.join(", "), found: found.join(", ") })
}

/// Formats rules as the kernel does, such as `c 1:3 rwm`. Entries for the same device are merged.
fn rules(devices: &[Device]) -> Vec<String> {
    let mut accesses: BTreeMap<(DeviceKind, u32, Option<u32>), Access> = BTreeMap::new();
    for Device { kind, major, minor, access } in SAFE_DEVICES.iter().chain(devices) {
        let sum = accesses.entry((*kind, *major, *minor)).or_default();
        sum.read |= access.read;
        sum.write |= access.write;
        sum.mknod |= access.mknod;
    }
    accesses.into_iter().filter(|(_, access)| *access != Access::default()).map(rule).collect()
}

fn rule(((kind, major, minor), access): ((DeviceKind, u32, Option<u32>), Access)) -> String {
    let kind = match kind {
        DeviceKind::Block => 'b',
        DeviceKind::Character => 'c',
    };
    let minor = minor.map_or("*".to_owned(), |minor| minor.to_string());
    let letters = [(access.read, 'r'), (access.write, 'w'), (access.mknod, 'm')];
    let access: String =
        letters.iter().filter(|(allowed, _)| *allowed).map(|(_, letter)| *letter).collect();
    format!("{kind} {major}:{minor} {access}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_written_as_the_kernel_reads_them() {
        let disk = Device {
            kind: DeviceKind::Block,
            major: 8,
            minor: Some(1),
            access: Access { mknod: true, ..Access::READ },
        };
        let rules = rules(&[Device::character(195, 0, Access::READ_WRITE), disk]);
        assert_eq!(rules.len(), SAFE_DEVICES.len() + 2);
        for rule in ["c 195:0 rw", "b 8:1 rm", "c 1:3 rwm", "c 136:* rwm"] {
            assert!(rules.iter().any(|other| other == rule), "{rule}: {rules:?}");
        }

        // Duplicate devices merge into one rule. A device without any access yields no rule.
        let write = Access { write: true, ..Access::default() };
        let twice = [Device::character(10, 1, Access::READ), Device::character(10, 1, write)];
        assert!(super::rules(&twice).contains(&"c 10:1 rw".to_owned()));
        let nothing = super::rules(&[Device::character(10, 1, Access::default())]);
        assert_eq!(nothing.len(), SAFE_DEVICES.len());
    }

    #[test]
    fn does_not_rewrite_an_unchanged_list() {
        let directory = tempfile::tempdir().expect("tempdir");
        std::fs::write(directory.path().join("devices.list"), rules(&[]).join("\n"))
            .expect("writes");
        set(directory.path(), &[]).expect("nothing to write");
        assert!(!directory.path().join("devices.deny").exists());
    }
}
