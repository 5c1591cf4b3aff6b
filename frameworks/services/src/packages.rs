//! The packages that are embedded in the program.

use std::collections::BTreeMap;

use mezzo_services_core::Files;

/// The package, the name and the content of each file.
const FILES: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/packages.rs"));

pub(crate) fn built_in() -> BTreeMap<String, Files> {
    let mut packages = BTreeMap::<String, Files>::new();
    for &(package, name, text) in FILES {
        packages.entry(package.to_owned()).or_default().insert(name.to_owned(), text.to_owned());
    }
    packages
}

#[cfg(test)]
mod tests {
    use mezzo_services_core::Package;

    #[test]
    fn built_in_packages_are_valid() {
        for (name, files) in super::built_in() {
            Package::try_from(files).and_then(Package::check).expect(&name);
        }
    }
}
