//! The packages of Buildah and of its libraries.

use std::path::{Path, PathBuf};

use futures::future::try_join_all;
use mezzo_conda::{Location, Package, PackageError};

/// The directory of the files below. Rename it when a package changes, so that agents update.
const DIRECTORY: &str = "buildah-1.43.0-1";
const PROGRAM: &str = "buildah";

/// Each package, and the name under which the program or the loader looks for its file.
const PACKAGES: [(&str, Package); 6] = [
    (
        PROGRAM,
        Package {
            file_name: "buildah-1.43.0-h280c20c_0.conda",
            sha256: "30708df5ca0a5242d4a582788cfcf8bac44eed29f876f197a8b4b1f3b5a08e8d",
            bytes: 21_824_482,
            member: "bin/buildah",
        },
    ),
    (
        "libassuan.so.0",
        Package {
            file_name: "libassuan-2.5.7-h59595ed_0.conda",
            sha256: "f50d88411703c8aed13c116eebeb459b9966044cf1c6977f87af8fc401695296",
            bytes: 90_900,
            member: "lib/libassuan.so.0.8.7",
        },
    ),
    (
        "libgpg-error.so.0",
        Package {
            file_name: "libgpg-error-1.61-h54a6638_2.conda",
            sha256: "b69606451dfce168990dd40324e52daf981472511788d412ce78664760d3889f",
            bytes: 318_204,
            member: "lib/libgpg-error.so.0.42.1",
        },
    ),
    (
        "libgpgme.so.11",
        Package {
            file_name: "gpgme-1.18.0-h27087fc_0.tar.bz2",
            sha256: "2a2ccb61730692beb003656c703a6f7e07ba33dbcd01a4ca83de91428204ff9d",
            bytes: 521_270,
            member: "lib/libgpgme.so.11.27.0",
        },
    ),
    (
        "libseccomp.so.2",
        Package {
            file_name: "libseccomp-2.6.0-hb03c661_0.conda",
            sha256: "5702c323cc6e1b9327f4f2aad32269301a4189944cdc847ee3ac9d6f96694d24",
            bytes: 95_153,
            member: "lib/libseccomp.so.2.6.0",
        },
    ),
    (
        "libsqlite3.so.0",
        Package {
            file_name: "libsqlite-3.54.1-h0737f62_100.conda",
            sha256: "107ba2f9134b45a6fdaf8d2485f432e3a643fdfaf711a325d0c9139b580b3523",
            bytes: 980_418,
            member: "lib/libsqlite3.so.3.54.1",
        },
    ),
];

/// Installs the packages from the directory `source` below `programs_dir`, once. Returns the path
/// of Buildah, whose libraries are beside it.
pub(super) async fn install(
    source: &Location,
    programs_dir: &Path,
) -> Result<PathBuf, PackageError> {
    let directory = programs_dir.join(DIRECTORY);

    let mut installations = Vec::new();
    for (name, package) in PACKAGES {
        let location = source.join(package.file_name);
        let target = directory.join(name);
        installations.push(async move { package.install(&location, &target).await });
    }

    try_join_all(installations).await?;
    Ok(directory.join(PROGRAM))
}
