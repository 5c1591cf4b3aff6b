//! The API for built images, without Buildah. The suite `builds` tests real builds.

use serde_json::Value::{self, Null};
use serde_json::json;

use super::{Secured, acls, anns_app, tls_flags};
use crate::apps::{items, text, wait, with};

/// Writes an OCI layout with one layer into the sandbox.
const WRITE_LAYOUT: &str = r#"
set -e
mkdir -p draft/blobs/sha256
describe() {
    hash=$(sha256sum "$1" | cut -c -64)
    cp "$1" draft/blobs/sha256/$hash
    printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s}' \
        "$2" $hash $(wc -c < "$1")
}
echo hello > greeting
tar -cf layer greeting
printf '{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
    $(sha256sum layer | cut -c -64) > config
printf '{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": %s, "layers": [%s]}' \
    "$(describe config config.v1+json)" "$(describe layer layer.v1.tar)" > manifest
printf '{"schemaVersion": 2, "manifests": [%s]}' "$(describe manifest manifest.v1+json)" > draft/index.json
echo '{"imageLayoutVersion": "1.0.0"}' > draft/oci-layout
mv draft image
exec sleep 1000
"#;

const IMAGES: &str = "/mezzo/v1/images";

#[test]
fn image_belongs_to_its_role_and_delays_a_drain() {
    let mut acls = acls();
    acls["grants"] =
        json!([{ "principals": { "values": ["marathon"] }, "permissions": "scheduler" }]);
    let secured = Secured::with_acls(&acls);
    let request = run_builder(&secured);

    // The scheduler checks the caller's role, and the agent checks the task's role.
    let foreign = with(request.clone(), json!({ "role": "marathon" }));
    secured.expect(403, "ann", "POST", IMAGES, &foreign);
    let refusal = secured.expect(409, "ops", "POST", IMAGES, &foreign);
    assert!(text(&refusal["message"]).contains("does not have the role"), "{refusal}");

    let kept = secured.expect(200, "ann", "POST", IMAGES, &request);
    let name = text(&kept["image"]);
    assert!(name.starts_with("mezzo://shop/web@sha256:"), "{kept}");
    assert_eq!(secured.expect(200, "ann", "POST", IMAGES, &request)["image"], name);

    let lookup = format!("{IMAGES}/lookup?role=shop&name=web&sourceHash=abc");
    let image = format!("/mezzo/v1/image?name={name}");
    assert_eq!(secured.expect(200, "ann", "GET", &lookup, &Null)["image"], name);
    assert_eq!(secured.expect(200, "ann", "GET", &image, &Null)["state"], "complete");
    assert_guest_is_excluded(&secured, &lookup, name);

    secured.expect(200, "ann", "POST", &format!("/mezzo/v1/image/pin?name={name}"), &Null);
    let agent = text(&request["task"]["agentId"]);
    assert_drain_fails(&secured, agent);
    assert_giving_up_needs_a_flag(&secured, agent);

    secured.expect(204, "ann", "DELETE", &image, &Null);
    assert_eq!(secured.expect(200, "ops", "GET", IMAGES, &Null), json!([]));
}

/// Returns the request that keeps the layout of a task in the role `shop`.
fn run_builder(secured: &Secured) -> Value {
    let check = json!({
        "protocol": "COMMAND", "command": { "value": "test -d image" },
        "delaySeconds": 0, "intervalSeconds": 1,
    });
    let app = with(anns_app(), json!({ "cmd": WRITE_LAYOUT, "healthChecks": [check] }));
    secured.expect(201, "ann", "POST", "/v2/apps", &app);

    let task = wait("the layout", || {
        let answer = secured.expect(200, "ann", "GET", "/v2/apps/shop/web", &Null);
        let task = items(&answer["app"]["tasks"]).first().cloned()?;
        (answer["app"]["tasksHealthy"] == 1).then_some(task)
    });
    let framework = &secured.expect(200, "ops", "GET", "/v2/info", &Null)["frameworkId"];
    json!({
        "role": "shop", "name": "web", "sourceHash": "abc",
        "task": { "agentId": task["slaveId"], "frameworkId": framework, "taskId": task["id"] },
    })
}

fn assert_guest_is_excluded(secured: &Secured, lookup: &str, name: &str) {
    for path in [IMAGES, "/mezzo/v1/images/report"] {
        let sees_shop =
            |caller| secured.expect(200, caller, "GET", path, &Null).to_string().contains("shop");
        assert!(sees_shop("ann") && !sees_shop("guest:g1"), "{path}");
    }

    for (status, method, path) in [
        (403, "GET", lookup),
        (404, "GET", &format!("/mezzo/v1/image?name={name}")),
        (403, "DELETE", &format!("/mezzo/v1/image?name={name}")),
        (403, "POST", &format!("/mezzo/v1/image/pin?name={name}")),
    ] {
        secured.expect(status, "guest:g1", method, path, &Null);
    }
}

fn assert_drain_fails(secured: &Secured, agent: &str) {
    let printed = run_as_operator(secured, &["drain", agent, "--mark-gone", "--allow-downtime"], 1);

    assert!(printed.contains("only copies of shop/web: no other active agent"), "{printed}");
    assert!(printed.contains("nothing was drained"), "{printed}");
}

fn assert_giving_up_needs_a_flag(secured: &Secured, agent: &str) {
    let refusal = run_as_operator(secured, &["mark-agent-gone", agent], 1);
    assert!(refusal.contains("only copies of the images shop/web"), "{refusal}");
    assert!(refusal.contains("add --delete-data"), "{refusal}");

    let warning =
        run_as_operator(secured, &["mark-agent-gone", agent, "--force", "--delete-data"], 0);
    assert!(warning.contains("the images shop/web are given up"), "{warning}");
}

/// Checks the exit code of a command, and returns its stderr.
fn run_as_operator(secured: &Secured, command: &[&str], code: i32) -> String {
    let flags = tls_flags(&secured.cluster.directory().display().to_string(), "ops");
    let arguments = flags.iter().map(String::as_str).chain(command.iter().copied());

    let output = secured.cluster.mezzo(&Vec::from_iter(arguments)).expect("mezzo should run");

    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{printed}");
    printed
}
