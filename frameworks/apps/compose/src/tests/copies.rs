//! Local configuration that is too large for a definition.

use std::fs;
use std::path::Path;

use mezzo_apps_model::{App, ConfigFile, ContainerVolume, FILES_MAX};

use super::{apps, paths, read_in};
use crate::{ImageEntry, ImageSource, Translation};

const TOO_LARGE: usize = ConfigFile::BYTES_MAX + 1;

fn write(directory: &Path, name: &str, bytes: usize) {
    let path = directory.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "x".repeat(bytes)).unwrap();
}

fn read(directory: &Path, text: &str) -> Translation {
    read_in(directory, &format!("name: shop\n{text}"))
}

/// Returns the path and the mode of each entry of the only image.
fn entries(translation: &Translation) -> Vec<String> {
    let [image] = &translation.images[..] else { panic!("{:?}", translation.images) };
    let ImageSource::Configuration { entries, .. } = &image.source else { panic!("{image:?}") };
    entries.iter().map(|ImageEntry { path, mode, .. }| format!("{path} {mode:o}")).collect()
}

fn files(app: &App) -> Vec<&str> {
    app.mezzo.files.iter().map(|file| file.path.as_str()).collect()
}

#[test]
#[cfg(unix)]
fn large_directory_has_the_files_and_modes_of_a_small_copy() {
    use std::os::unix::fs::{PermissionsExt, symlink};

    let project = tempfile::tempdir().unwrap();
    let site = project.path().join("site");
    write(&site, "video", TOO_LARGE);
    for name in [".env", "bin/run", "cache/old"] {
        write(&site, name, 1);
    }
    fs::create_dir(site.join("empty")).unwrap();
    fs::set_permissions(site.join("bin/run"), fs::Permissions::from_mode(0o700)).unwrap();
    symlink("video", site.join("link")).unwrap();

    let file = "services: {a: &a {image: a, volumes: ['./site:/srv:ro', /srv/cache]}, b: *a}";
    let translation = read(project.path(), file);
    assert_eq!(
        entries(&translation),
        [".env 444", "bin 755", "bin/run 555", "empty 755", "link 444", "video 444"]
    );
    assert_eq!(paths(&translation.messages.warnings), "a.volumes[0] b.volumes[0]");
    for app in apps(&translation) {
        assert_eq!(
            app.volumes(),
            [ContainerVolume::image("/srv", "shop-files-site@unbuilt", None)]
        );
    }

    symlink("/etc/passwd", site.join("z")).unwrap();
    let errors = read(project.path(), file).messages.errors;
    assert!(errors.first().unwrap().text.contains("leads out"), "{errors:?}");
}

#[test]
fn largest_copy_makes_room_for_the_other_copies() {
    let project = tempfile::tempdir().unwrap();
    write(project.path(), "conf/a", 1);
    for index in 0..FILES_MAX {
        write(project.path(), &format!("many/{index}"), 1);
    }

    let file = "services: {a: {image: a, volumes: ['./many:/many:ro', './conf:/conf:ro']}}";
    let translation = read(project.path(), file);
    let app = apps(&translation).remove(0);
    assert_eq!(entries(&translation).len(), FILES_MAX);
    assert_eq!(files(&app), ["/conf/a"]);

    let request = app.container_request().unwrap();
    assert_eq!(request.volumes.iter().filter(|volume| volume.target == "/many").count(), 1);
}

#[test]
fn large_file_is_mounted_only_if_it_is_read_only_for_all_users() {
    let project = tempfile::tempdir().unwrap();
    write(project.path(), "geo.db", TOO_LARGE);
    let with = |keys: &str| {
        let file =
            format!("configs: {{geo: {{file: geo.db}}}}\nservices: {{a: {{image: a, {keys}}}}}");
        read(project.path(), &file)
    };

    for keys in ["volumes: ['./geo.db:/geo:ro']", "configs: [geo]"] {
        let translation = with(keys);
        let volume = ContainerVolume::image("/geo", "shop-files-geo-db@unbuilt", Some("file"));
        assert_eq!(apps(&translation)[0].volumes(), [volume]);
        assert_eq!(entries(&translation), ["file 444"]);
    }

    assert_eq!(paths(&with("volumes: ['./geo.db:/geo']").messages.errors), "a.volumes[0]");
    assert_eq!(
        paths(&with("configs: [{source: geo, mode: '0400'}]").messages.errors),
        "configs.geo"
    );
}
