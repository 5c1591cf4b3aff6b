//! Views of a volume in a temporary directory.

use std::io::Write;
use std::os::unix::fs::{chown, symlink};
use std::sync::Barrier;

use mezzo_proto::v1;
use mezzo_types::DeliveredFile;
use nix::sys::stat::Mode;
use tempfile::TempDir;

use super::DeliveryOutcome::{Delivered, Postponed, Replaced, Skipped};
use super::displaced::DISPLACED_MAX;
use super::*;

const ROOT: FileOwner = FileOwner { uid: 0, gid: 0 };
const APP: FileOwner = FileOwner { uid: 1000, gid: 1000 };
/// The owner of `/data` in the image.
const IMAGE_UID: u32 = 70;

/// The directories `volume`, `image` and `outside`.
struct Fixture(TempDir);

impl Fixture {
    fn new() -> Self {
        let fixture = Fixture(TempDir::new().unwrap());
        fs::create_dir(fixture.path("volume")).unwrap();
        fixture.write("image/data/seed", "1");
        fixture.write("outside/a", "1");
        chown(fixture.path("image/data"), Some(IMAGE_UID), None).unwrap();
        fixture
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn write(&self, path: &str, content: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn uid(&self, path: &str) -> u32 {
        self.path(path).metadata().unwrap().uid()
    }

    /// Lists the regular files below `top` as `PATH=CONTENT`.
    fn files(&self, top: &str) -> String {
        let top = self.path(top);
        let mut files = Vec::new();
        let mut pending = vec![top.clone()];
        while let Some(path) = pending.pop() {
            let metadata = path.symlink_metadata().unwrap();
            if metadata.is_dir() {
                pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if metadata.is_file() {
                let name = path.strip_prefix(&top).unwrap().display();
                files.push(format!("{name}={}", fs::read_to_string(&path).unwrap()));
            }
        }
        files.sort();
        files.join(" ")
    }

    fn data(&self) -> String {
        self.files("volume/_data")
    }

    fn volume(&self) -> ViewedVolume {
        ViewedVolume::open(&self.path("volume")).unwrap()
    }

    fn has_changed(&self) -> bool {
        self.volume().has_changed_files().unwrap()
    }

    fn mount(
        &self,
        request: &ViewRequest,
        writer: Option<FileOwner>,
    ) -> Result<DeliveryOutcome, ViewError> {
        let covered = Some(DirectoryCopy {
            layers: vec![self.path("image")],
            source: Path::new("/data"),
            map_id: &|id| id,
            is_cancelled: &|| false,
        });
        let views = vec![View { request, writer, covered }];
        let outcome = self.volume().prepare(views, &[], ROOT, BTreeSet::new)?;
        self.volume().source(&request.subpath)?;
        Ok(outcome)
    }

    fn deliver(&self, files: &str, sent_at: u64) -> DeliveryOutcome {
        self.mount(&delivering(files, sent_at), Some(APP)).unwrap()
    }

    /// Mounts the directory `/NAME` of the image for the user NAME, after those of the `seeds`.
    fn mount_as(&self, name: &str, writer: FileOwner, seeds: &[&str]) {
        let files = |source| DirectoryCopy {
            layers: vec![self.path("image")],
            source: Path::new::<str>(source),
            map_id: &|id| id,
            is_cancelled: &|| false,
        };
        let seeds = seeds.iter().map(|&user| Seed { user, subpath: "", files: files(user) });
        let request = ViewRequest { user: Some(name.to_owned()), ..copying() };
        let view = View { request: &request, writer: Some(writer), covered: Some(files(name)) };
        self.volume().prepare(vec![view], &Vec::from_iter(seeds), ROOT, BTreeSet::new).unwrap();
    }

    /// Delivers while the container `running` can write to the volume.
    fn deliver_beside(&self, running: &str, files: &str) -> DeliveryOutcome {
        let view = View { request: &delivering(files, 0), writer: None, covered: None };
        self.volume().prepare(vec![view], &[], ROOT, || [running.to_owned()].into()).unwrap()
    }
}

fn copying() -> ViewRequest {
    ViewRequest { copy_image: true, ..ViewRequest::default() }
}

/// `files` has the format of [`Fixture::files`].
fn delivering(files: &str, sent_at: u64) -> ViewRequest {
    let file = |(path, text): (&str, &str)| {
        let value = Some(v1::secret::Value { data: text.to_owned().into() });
        let content = v1::Secret { value, ..v1::Secret::default() };
        (path.to_owned(), DeliveredFile { content, mode: 0o644 })
    };
    let files = files.split(' ').filter_map(|file| file.split_once('=')).map(file).collect();
    ViewRequest { delivery: Some(DeliveryRequest { files, sent_at }), ..ViewRequest::default() }
}

#[test]
fn missing_volume_is_not_created() {
    let f = Fixture::new();
    assert!(matches!(ViewedVolume::open(&f.path("lost")), Err(ViewError::Vanished(_))));
    assert!(!f.path("lost").exists());
}

#[test]
fn simultaneous_first_uses_all_see_the_whole_image() {
    let f = Fixture::new();
    for number in 0..50 {
        f.write(&format!("image/data/{number}"), "x");
    }

    let barrier = Barrier::new(4);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                barrier.wait();
                f.mount(&copying(), Some(ROOT)).unwrap();
                assert_eq!(f.data(), f.files("image/data"));
            });
        }
    });
    assert_eq!((f.uid("volume"), f.uid("volume/_data")), (0, IMAGE_UID));
}

#[test]
fn running_task_keeps_its_directory_when_another_task_fills_it() {
    let f = Fixture::new();
    f.mount(&ViewRequest::default(), Some(APP)).unwrap();
    let mounted = f.volume().data().unwrap();
    assert_eq!(f.data(), "");

    f.mount(&copying(), Some(ROOT)).unwrap();
    assert!(mounted.path().join("seed").exists());
    assert_eq!(f.uid("volume/_data"), APP.uid);
}

#[test]
fn any_view_finishes_an_interrupted_copy() {
    let f = Fixture::new();
    f.mount(&copying(), Some(ROOT)).unwrap();
    f.write(&format!("volume/.staging/image-{}/complete/rest", sha256(b"")), "2");

    f.mount(&ViewRequest::default(), None).unwrap();
    assert_eq!(f.data(), "rest=2 seed=1");
}

#[test]
fn volume_with_data_is_not_written_to() {
    let f = Fixture::new();
    f.write("volume/_data/table", "rows");
    f.mount(&copying(), Some(APP)).unwrap();

    assert_eq!(f.path("volume").read_dir().unwrap().count(), 1);
    assert_eq!((f.data().as_str(), f.uid("volume/_data")), ("table=rows", 0));
}

#[test]
fn later_user_adds_its_files_and_gets_its_directories() {
    let f = Fixture::new();
    f.write("image/data/d/default", "1");
    chown(f.path("image/data/d"), Some(IMAGE_UID), None).unwrap();
    f.mount_as("/cron", ROOT, &[]);
    f.write("volume/_data/seed", "mine");
    f.write("volume/_data/d/log", "mine");

    f.mount_as("/data", APP, &[]);
    assert_eq!(f.data(), "d/default=1 d/log=mine seed=mine");
    assert_eq!((f.uid("volume/_data"), f.uid("volume/_data/d")), (APP.uid, IMAGE_UID));
}

#[test]
fn directory_of_an_earlier_image_goes_to_the_user_of_a_later_image() {
    let f = Fixture::new();
    f.write("image/proxy/css/default", "1");
    f.write("image/proxy/seed", "1");
    f.write("image/data/css/default", "2");
    chown(f.path("image/data/css"), Some(IMAGE_UID), None).unwrap();

    f.mount_as("/proxy", ROOT, &[]);
    f.mount_as("/data", APP, &[]);
    assert_eq!(f.uid("volume/_data/css"), IMAGE_UID);
}

#[test]
fn first_of_several_seeds_keeps_its_file() {
    let f = Fixture::new();
    f.write("image/other/seed", "2");
    f.write("image/other/own", "2");
    f.mount_as("/other", ROOT, &["/data", "/other"]);
    assert_eq!(f.data(), "own=2 seed=1");
}

#[test]
fn deleted_files_and_later_releases_add_nothing() {
    let f = Fixture::new();
    for path in ["data/d/a", "other/d/a", "other/d/b", "other/seed"] {
        f.write(&format!("image/{path}"), "1");
    }
    f.mount_as("/data", ROOT, &[]);
    fs::remove_dir_all(f.path("volume/_data/d")).unwrap();
    fs::remove_file(f.path("volume/_data/seed")).unwrap();
    f.write("volume/_data/table", "rows");
    f.write("image/data/newer", "2");
    for user in ["/data", "/other"] {
        f.mount_as(user, ROOT, &[]);
        assert_eq!(f.data(), "table=rows");
    }
}

#[test]
fn emptied_volume_gets_all_files_of_the_next_release() {
    let f = Fixture::new();
    f.mount_as("/data", ROOT, &[]);
    fs::remove_file(f.path("volume/_data/seed")).unwrap();
    f.write("image/data/newer", "2");

    f.mount_as("/data", ROOT, &[]);
    assert_eq!(f.data(), "newer=2 seed=1");
}

#[test]
fn volume_that_had_data_at_its_first_use_gets_no_files() {
    let f = Fixture::new();
    f.write("volume/_data/table", "rows");
    fs::create_dir(f.path("volume/.staging")).unwrap();
    Ownership { owner: ROOT, mode: 0 }.apply(&f.path("volume/.staging")).unwrap();

    f.mount_as("/data", APP, &["/data"]);
    assert_eq!((f.data().as_str(), f.uid("volume/_data")), ("table=rows", 0));
}

#[test]
fn delivery_replaces_and_deletes_only_its_own_files() {
    let f = Fixture::new();
    f.deliver("a=1 d/b=1 d/c=1", 0);
    f.write("volume/_data/d/added", "mine");
    assert!(!f.has_changed());

    assert_eq!(f.deliver("a=2 d/c=1 e/new=2", 0), Delivered);
    f.deliver("", 0);
    assert_eq!(f.data(), "a=2 d/added=mine d/c=1 e/new=2");
    assert_eq!(f.files("volume/_replaced"), "");
}

#[test]
fn changed_deleted_or_added_file_stops_deliveries_until_one_is_forced() {
    for (path, content, replaced) in [
        ("a", Some("x"), "1/a=x"),
        ("a", None, ""),
        ("b", Some("x"), "1/b=x"),
        ("c", Some("x"), "1/c=x"),
    ] {
        let f = Fixture::new();
        f.deliver("a=1 b=1", 5);
        let path = format!("volume/_data/{path}");
        match content {
            Some(content) => f.write(&path, content),
            None => fs::remove_file(f.path(&path)).unwrap(),
        }

        let before = f.data();
        assert_eq!(f.deliver("a=2 c=2", 5), Skipped);
        assert_eq!((f.data(), f.has_changed()), (before, true));

        assert_eq!(f.deliver("a=2 c=2", 6), if content.is_some() { Replaced } else { Delivered });
        assert_eq!((f.data().as_str(), f.has_changed()), ("a=2 c=2", false));
        assert_eq!(f.files("volume/_replaced"), replaced);
    }
}

#[test]
fn database_with_a_log_is_data() {
    for log in ["db-wal", "db-journal"] {
        let f = Fixture::new();
        f.deliver("db=1", 0);
        f.write(&format!("volume/_data/{log}"), "");
        assert!(!f.has_changed());

        f.write(&format!("volume/_data/{log}"), "rows");
        assert_eq!((f.deliver("db=2", 0), f.data()), (Skipped, format!("{log}=rows db=1")));
        assert_eq!((f.deliver("db=2", 1), f.data().as_str()), (Replaced, "db=2"));
        assert_eq!(f.files("volume/_replaced"), format!("1/db=1 2/{log}=rows"));
    }
}

#[test]
fn database_stays_with_its_log_if_the_delivery_has_a_log_too() {
    let f = Fixture::new();
    f.deliver("db=1", 0);
    f.write("volume/_data/db-wal", "rows");

    f.deliver("db=2 db-wal=2", 1);
    assert_eq!((f.data().as_str(), f.has_changed()), ("db-wal=2 db=2", false));
    assert_eq!(f.files("volume/_replaced"), "1/db=1 2/db-wal=rows");
}

#[test]
fn delivered_file_can_become_a_directory() {
    let f = Fixture::new();
    f.deliver("site=1", 0);
    assert_eq!(f.deliver("site/index=2", 0), Delivered);
    assert_eq!((f.data().as_str(), f.has_changed()), ("site/index=2", false));
}

#[test]
fn late_write_to_a_replaced_or_deleted_file_is_kept() {
    for next in ["d/db=2 other=2", "other=2"] {
        let f = Fixture::new();
        f.deliver("d/db= other=1", 0);
        let mut open = fs::File::create(f.path("volume/_data/d/db")).unwrap();
        for _launch in 0..2 {
            assert_eq!(f.deliver_beside("old", next), Delivered);
        }
        open.write_all(b"rows").unwrap();

        assert_eq!(f.deliver_beside("new", next), Replaced);
        assert_eq!(f.files("volume/_replaced"), "1/d/db=rows");
        assert_eq!(f.files("volume/.staging/displaced"), "");
    }
}

#[test]
fn too_many_replaced_files_stop_deliveries_until_a_task_deletes_some() {
    let f = Fixture::new();
    f.deliver("a=1", 0);
    f.write("volume/_data/a", "rows");
    for number in 1..=DISPLACED_MAX {
        f.write(&format!("volume/_replaced/{number}"), "");
    }
    assert_eq!((f.deliver("a=2", 1), f.data().as_str()), (Postponed, "a=rows"));

    let (shown, _) = f.volume().source(REPLACED_SUBPATH).unwrap();
    fs::remove_file(shown.join("7")).unwrap();
    assert_eq!(f.deliver("a=2", 1), Replaced);
    assert_eq!(f.files("volume/_replaced/7"), "a=rows");
    assert_eq!(["volume/_replaced", "volume/_replaced/7"].map(|path| f.uid(path)), [APP.uid; 2]);
}

#[test]
fn restart_and_rollback_do_not_force_again() {
    let f = Fixture::new();
    for (files, sent_at) in [("db=1", 0), ("db=2", 6), ("db=1", 0)] {
        f.deliver(files, sent_at);
        assert_eq!(f.data(), files);
    }

    f.write("volume/_data/db", "rows");
    f.deliver("db=2", 6);
    assert_eq!(f.data(), "db=rows");
}

#[test]
fn first_delivery_leaves_imported_files_alone() {
    for (imported, outcome, expected) in
        [("db", Skipped, "db=1"), ("other", Skipped, "other=1"), ("a", Delivered, "a=2")]
    {
        let f = Fixture::new();
        f.write(&format!("volume/_data/{imported}"), "1");
        let first = if imported == "db" { "db=0" } else { "a=1" };
        assert_eq!(f.deliver(first, 6), outcome);

        f.deliver("a=2", 6);
        assert_eq!(f.data(), expected);
    }
}

#[test]
fn writer_gets_its_files_although_a_reader_started_first() {
    let f = Fixture::new();
    let request = delivering("a=1 d/b=1 key=", 0);
    f.mount(&request, None).unwrap();
    f.mount(&ViewRequest { subpath: "d".into(), ..request.clone() }, Some(ROOT)).unwrap();
    f.mount(&ViewRequest { subpath: "key".into(), ..request }, Some(APP)).unwrap();

    let owners = ["a", "d", "d/b", "key"].map(|path| f.uid(&format!("volume/_data/{path}")));
    assert_eq!(owners, [0, IMAGE_UID, IMAGE_UID, APP.uid]);
}

#[test]
fn writer_gets_the_directories_that_a_reader_has_created() {
    let f = Fixture::new();
    f.mount(&ViewRequest { subpath: "public".into(), ..delivering("", 0) }, None).unwrap();
    f.deliver("", 0);
    assert_eq!(["volume/_data", "volume/_data/public"].map(|path| f.uid(path)), [APP.uid; 2]);
}

#[test]
fn reader_of_a_subpath_waits_for_the_first_use() {
    let f = Fixture::new();
    let reader = ViewRequest { subpath: "public".into(), ..ViewRequest::default() };
    assert!(matches!(f.mount(&reader, None), Err(ViewError::Unused(_))));

    f.mount(&copying(), Some(APP)).unwrap();
    f.mount(&reader, None).unwrap();
    assert_eq!((f.data().as_str(), f.uid("volume/_data")), ("seed=1", APP.uid));
}

#[test]
fn forced_delivery_moves_links_and_special_files_aside() {
    let f = Fixture::new();
    f.deliver("", 0);
    let data = f.path("volume/_data");
    symlink(f.path("outside"), data.join("d")).unwrap();
    symlink(f.path("outside/a"), data.join("soft")).unwrap();
    fs::hard_link(f.path("outside/a"), data.join("hard")).unwrap();
    nix::unistd::mkfifo(&data.join("fifo"), Mode::S_IRWXU).unwrap();

    let files = "d/a=2 fifo= hard=1 soft=2";
    assert_eq!([f.deliver(files, 0), f.deliver(files, 1)], [Skipped, Replaced]);
    assert_eq!(f.data(), files);
    assert_eq!((f.files("outside").as_str(), f.uid("outside/a")), ("a=1", 0));
}

#[test]
fn link_in_place_of_a_directory_fails_the_launch() {
    for name in ["_data", ".staging", "_replaced", "_data/d"] {
        let f = Fixture::new();
        let link = f.path("volume").join(name);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(f.path("outside"), link).unwrap();

        let request = ViewRequest { subpath: "d/new".into(), ..delivering("a=2", 0) };
        let error = f.mount(&request, Some(APP)).unwrap_err();
        assert!(
            matches!(error, ViewError::ReservedName(_) | ViewError::Obstructed(_)),
            "{error:?}"
        );
        assert_eq!(f.path("outside").read_dir().unwrap().count(), 1);
        assert_eq!((f.files("outside").as_str(), f.uid("outside")), ("a=1", 0));
    }
}

#[test]
fn holder_cannot_swap_data_and_staging() {
    for (from, to) in [(".staging", "_data"), ("_data", ".staging")] {
        let f = Fixture::new();
        f.deliver("a=1", 0);
        let volume = f.path("volume");
        fs::rename(volume.join(to), volume.join("away")).unwrap();
        fs::rename(volume.join(from), volume.join(to)).unwrap();

        let error = f.mount(&copying(), Some(APP)).unwrap_err();
        assert!(matches!(error, ViewError::ReservedName(name) if name == to), "{error:?}");
    }
}

/// Users' disks contain this text.
#[test]
fn reads_manifest_of_an_interrupted_delivery() {
    let f = Fixture::new();
    f.deliver("", 0);
    f.write("volume/_data/a", "1");
    let file = format!(r#"{{"file":{{"size":1,"sha256":"{}","mode":420}}}}"#, sha256(b"1"));
    let files = format!(r#"{{"a":["absent",{file}],"b":["absent",{file}]}}"#);
    let manifest = format!(r#"{{"files":{files},"sent_at":0,"is_obstructed":false}}"#);
    f.write("volume/.staging/delivered.json", &manifest);

    f.deliver("c=2", 0);
    assert_eq!(f.data(), "c=2");
}
