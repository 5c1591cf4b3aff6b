use super::*;

fn message(text: &str) -> v1::Resource {
    mezzo_proto::json::from_slice(text.as_bytes()).unwrap()
}

fn read(text: &str) -> Result<String, String> {
    Resource::from_proto(&message(text))
        .map(|resource| resource.to_string())
        .map_err(|fault| fault.to_string())
}

fn error_text(text: &str) -> String {
    read(text).unwrap_err()
}

/// Returns the JSON of a scalar resource with the given name, amount and further fields.
fn scalar(name: &str, amount: &str, extra_fields: &str) -> String {
    format!(r#"{{"name":"{name}","type":"SCALAR","scalar":{{"value":{amount}}}{extra_fields}}}"#)
}

#[test]
fn both_reservation_formats_mean_the_same() {
    let old = [
        (r#","role":"*""#, "cpus:1"),
        ("", "cpus:1"),
        (r#","role":"web""#, "cpus(web):1"),
        (r#","role":"web","reservation":{"principal":"alice"}"#, "cpus(dynamic web by alice):1"),
        (
            r#","role":"web","reservation":{"labels":{"labels":[{"key":"k","value":"v"}]}}"#,
            "cpus(dynamic web k=v):1",
        ),
    ];
    for (fields, printed) in old {
        assert_eq!(read(&scalar("cpus", "1", fields)).as_deref(), Ok(printed));
    }

    let new = [
        (r#","reservations":[{"type":"STATIC","role":"web"}]"#, "cpus(web):1"),
        (
            r#","reservations":[{"type":"DYNAMIC","role":"web","principal":"alice"}]"#,
            "cpus(dynamic web by alice):1",
        ),
        (
            r#","reservations":[{"type":"STATIC","role":"a"},{"type":"DYNAMIC","role":"a/b"}]"#,
            "cpus(a)(dynamic a/b):1",
        ),
        // The message has both the older `role` field and the newer `reservations` list, and the
        // two do not conflict.
        (r#","role":"web","reservations":[{"type":"STATIC","role":"web"}]"#, "cpus(web):1"),
        (r#","role":"*","reservations":[{"type":"STATIC","role":"web"}]"#, "cpus(web):1"),
    ];
    for (fields, printed) in new {
        assert_eq!(read(&scalar("cpus", "1", fields)).as_deref(), Ok(printed));
    }
}

#[test]
#[expect(deprecated, reason = "the older format is what is tested")]
fn older_format_cannot_express_refined_reservation() {
    let web = Resource::from_proto(&message(&scalar(
        "cpus",
        "1",
        r#","reservations":[{"type":"DYNAMIC","role":"web","principal":"alice"}]"#,
    )))
    .unwrap();
    let old = web.to_proto_unrefined().unwrap();
    assert_eq!(old.role.as_deref(), Some("web"));
    assert_eq!(old.reservation.unwrap().principal.as_deref(), Some("alice"));
    assert!(old.reservations.is_empty());

    let refined = Resource::from_proto(&message(&scalar(
        "cpus",
        "1",
        r#","reservations":[{"type":"STATIC","role":"a"},{"type":"DYNAMIC","role":"a/b"}]"#,
    )))
    .unwrap();
    assert_eq!(refined.to_proto_unrefined(), None);
    assert_eq!(Resources::from(refined).to_proto_unrefined(), None);
}

#[test]
fn all_disk_fields_round_trip() {
    let fields = r#","reservations":[{"type":"STATIC","role":"db"}],
        "allocation_info":{"role":"db"}, "provider_id":{"value":"p1"}, "shared":{},
        "disk":{"persistence":{"id":"v1","principal":"alice"},
                "volume":{"mode":"RW","container_path":"data"},
                "source":{"type":"PATH","path":{"root":"/mnt"},"vendor":"v","id":"i","profile":"fast",
                          "metadata":{"labels":[{"key":"k"}]}}}"#;
    let wire = message(&scalar("disk", "64", fields));
    let resource = Resource::from_proto(&wire).unwrap();
    assert_eq!(
        resource.to_string(),
        "disk(db)(allocated to db)[path:v:i:fast:/mnt][volume v1][provider p1]<shared>:64"
    );
    assert_eq!(resource.to_proto(), wire);
}

#[test]
fn each_rule_has_its_error_message() {
    let dynamic = r#""reservations":[{"type":"DYNAMIC","role":"web"}]"#;
    let cases = [
        (scalar("", "1", ""), "the resource has no name"),
        (
            r#"{"name":"x","type":"TEXT"}"#.into(),
            "the resource's type is TEXT; a resource's type must be SCALAR, RANGES or SET",
        ),
        (r#"{"name":"x","type":"SCALAR"}"#.into(), "the resource's type is SCALAR but it has no `scalar`"),
        (
            r#"{"name":"x","type":"SET","scalar":{"value":1},"set":{"item":["a"]}}"#.into(),
            "the resource's type is SET but it also has `scalar`; set only the value field that matches the \
             type",
        ),
        (scalar("cpus", "-0.5", ""), "the resource's amount is -0.5; amounts must not be negative"),
        (scalar("cpus", "-0.0001", ""), "the resource's amount is -0.0001; amounts must not be negative"),
        (scalar("cpus", "0.0004", ""), "the resource's amount 0.0004 rounds to 0; the smallest amount is 0.001"),
        (scalar("cpus", "\"Infinity\"", ""), "the resource's amount inf is invalid: the value is not a finite number"),
        (scalar("mem", "1e13", ""), "the resource's amount 10000000000000 is invalid: the value exceeds the maximum of 10^12"),
        (scalar("gpus", "1.5", ""), "the resource's amount is 1.5; GPUs must be whole numbers"),
        (
            r#"{"name":"ports","type":"RANGES","ranges":{"range":[{"begin":2,"end":1}]}}"#.into(),
            "the range 2-1 ends before it begins",
        ),
        (
            r#"{"name":"ports","type":"RANGES","ranges":{"range":[{"begin":4,"end":9},{"begin":1,"end":4}]}}"#.into(),
            "the ranges 1-4 and 4-9 overlap",
        ),
        (
            r#"{"name":"s","type":"SET","set":{"item":["a","a"]}}"#.into(),
            "the item `a` appears twice in the set",
        ),
        (scalar("cpus", "1", r#","role":"/a""#), "role `/a` begins with a slash"),
        (
            scalar("cpus", "1", r#","role":"*","reservation":{}"#),
            "resources cannot be reserved for role `*`, which means unreserved; set `role` to a \
             named role",
        ),
        (
            scalar("cpus", "1", r#","role":"a","reservation":{"role":"a"}"#),
            "`role` must not be set in the deprecated field `reservation`; describe the \
             reservation as an entry of the list `reservations` instead",
        ),
        (
            scalar("cpus", "1", r#","role":"a","reservations":[{"type":"STATIC","role":"b"}]"#),
            "the resource's deprecated field `role` or `reservation` contradicts its field `reservations`; \
             set only `reservations`",
        ),
        (
            scalar("cpus", "1", r#","reservations":[{"role":"b"}]"#),
            "entry 1 of `reservations` has no `type`",
        ),
        (
            scalar("cpus", "1", r#","reservations":[{"type":"STATIC","role":"a"},{"type":"STATIC","role":"a/b"}]"#),
            "entry 2 of `reservations` is STATIC; only the first entry may be STATIC",
        ),
        (
            scalar("cpus", "1", r#","reservations":[{"type":"STATIC","role":"a"},{"type":"DYNAMIC","role":"ab"}]"#),
            "role `ab` in entry 2 of `reservations` must be a subrole of `a`, the role in the \
             previous entry",
        ),
        (
            scalar("mem", "1", r#","disk":{}"#),
            "the resource sets the field `disk`, which is allowed only for the resource named `disk`",
        ),
        (
            scalar("disk", "1", r#","disk":{"source":{"type":"UNKNOWN"}}"#),
            "the resource's `disk.source` has no type; use PATH, MOUNT, BLOCK or RAW",
        ),
        (
            scalar("disk", "1", r#","disk":{"source":{"type":"RAW","mount":{"root":"/x"}}}"#),
            "the resource's `disk.source.mount` does not match its `disk.source.type`",
        ),
        (
            scalar("disk", "1", r#","disk":{"persistence":{"id":"v"}}"#),
            "a persistent volume must be reserved; reserve the disk first",
        ),
        (
            scalar("disk", "1", r#","role":"a","disk":{"persistence":{"id":"../v"}}"#),
            "the resource's `disk.persistence.id` is invalid: `../v` has the character '/' at position 3; slashes, backslashes and control characters are not allowed",
        ),
        (
            scalar("cpus", "1", &format!(r#","revocable":{{}},{dynamic}"#)),
            "a revocable resource cannot be dynamically reserved",
        ),
        (
            scalar("disk", "1", r#","role":"a","revocable":{},"disk":{"persistence":{"id":"v"}}"#),
            "a revocable resource cannot be a persistent volume",
        ),
        (scalar("disk", "1", r#","shared":{}"#), "only persistent volumes can be shared"),
    ];

    for (text, expected) in cases {
        assert_eq!(error_text(&text), expected, "for {text}");
    }
}

#[test]
fn an_error_names_the_resource() {
    let good = message(&scalar("cpus", "1", ""));
    let bad = message(&scalar("mem", "-1", ""));
    assert_eq!(
        Resources::from_proto(&[good, bad]).unwrap_err().to_string(),
        "resource 2 (`mem`): the resource's amount is -1; amounts must not be negative"
    );
}

/// Regression test: amounts whose sum exceeds the maximum were accepted and merged. Converting the
/// merged resource to protobuf then gave an invalid message.
#[test]
fn rejects_amounts_whose_sum_exceeds_the_maximum() {
    let half = message(&scalar("mem", "5e11", ""));
    let mut list = vec![half.clone(), half];
    assert_eq!(Resources::from_proto(&list).unwrap().mem_mb(), Scalar::MAX);
    list.push(message(&scalar("mem", "1", "")));
    assert_eq!(
        Resources::from_proto(&list).unwrap_err().to_string(),
        "resource 3 (`mem`): the amounts of this resource in the list add up to 1000000000001; the maximum is 10^12"
    );
}

#[test]
fn rejects_copies_of_a_volume_that_differ() {
    let volume = |principal: &str, path: &str| {
        let fields = format!(
            r#","role":"db","disk":{{"persistence":{{"id":"v","principal":"{principal}"}},
                "volume":{{"mode":"RW","container_path":"{path}"}}}}"#
        );
        message(&scalar("disk", "64", &fields))
    };
    let after_first = |second| Resources::from_proto(&[volume("alice", "data"), second]);

    assert_eq!(after_first(volume("alice", "data")).unwrap().to_proto().len(), 2);
    for second in [volume("bob", "data"), volume("alice", "other")] {
        assert_eq!(after_first(second).unwrap_err().fault, ResourceFault::ConflictingCopy);
    }
}
