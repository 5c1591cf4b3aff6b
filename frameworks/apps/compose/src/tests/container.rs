//! Resources and the settings of containers.

use mezzo_apps_model::Limit;

use super::app;

#[test]
fn memory_has_only_the_limit_of_the_file() {
    for (keys, reserved, limit) in [
        ("", 128.0, Some(Limit::Unlimited)),
        ("mem_reservation: 1g", 1024.0, Some(Limit::Unlimited)),
        ("mem_limit: 1.5g", 128.0, Some(Limit::Amount(1536.0))),
        ("mem_limit: 64m", 64.0, None),
    ] {
        let app = app(keys);
        assert_eq!((app.mem, app.resource_limits.unwrap().mem), (reserved, limit), "{keys}");
    }
}

#[test]
fn all_gpus_become_one() {
    for keys in ["gpus: all", "gpus: [{driver: nvidia}]", "gpus: [{count: all}]"] {
        assert_eq!(app(keys).gpus, 1, "{keys}");
    }
}
