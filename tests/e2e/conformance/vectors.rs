//! Checks that each call, event and response has the same JSON and protobuf encoding as in Mesos.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;

use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1::{agent, executor, master, scheduler};
use mezzo_proto::{DecodeError, Required, decode_checked};

/// A test case: a name and two lines of data.
struct Case {
    /// The file that contains the case, and the name of the case.
    name: String,
    second_line: String,
    third_line: String,
}

/// Returns the cases in a file. A missing file has no cases.
fn cases(file: &str) -> Vec<Case> {
    let path: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "../conformance", "vectors", file].iter().collect();
    let Ok(text) = std::fs::read_to_string(&path) else { return Vec::new() };

    let blocks = text.split("\n\n").map(str::trim).filter(|block| !block.is_empty());
    blocks
        .map(|block| {
            let [name, second_line, third_line] = block.lines().collect::<Vec<_>>()[..] else {
                panic!("{file}: a test case must have three lines: {block}")
            };
            Case {
                name: format!("{file}, {name}"),
                second_line: second_line.to_owned(),
                third_line: third_line.to_owned(),
            }
        })
        .collect()
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .chars()
        .map(|c| c.to_digit(16).expect("the digit should be hexadecimal") as u8)
        .collect();
    assert!(digits.len().is_multiple_of(2), "odd number of hexadecimal digits in {text}");
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// A message of the API that is tested here.
trait Api: Required + JsonMessage + PartialEq + Debug {
    /// The file name, without `.txt`, of this message's test cases under `vectors/`.
    const NAME: &str;

    /// Returns the value of the message's `type` field, if it has that field.
    fn kind(&self) -> Option<String>;

    /// Returns all possible values of `type`.
    fn kinds() -> Vec<&'static str>;
}

macro_rules! api {
    ($($name:literal $message:ty, $kind:ty, $last:literal;)*) => {$(
        impl Api for $message {
            const NAME: &str = $name;

            fn kind(&self) -> Option<String> {
                Some(self.r#type().as_str_name().to_owned())
            }

            fn kinds() -> Vec<&'static str> {
                let kinds = (1..).map_while(|number| <$kind>::try_from(number).ok());
                let kinds: Vec<&str> = kinds.map(|kind| kind.as_str_name()).collect();
                assert!(kinds.len() >= $last, "the types of {} were not all enumerated", $name);
                kinds
            }
        }
    )*};
}

api! {
    "scheduler.Call" scheduler::Call, scheduler::call::Type, 17;
    "scheduler.Event" scheduler::Event, scheduler::event::Type, 11;
    "executor.Call" executor::Call, executor::call::Type, 4;
    "executor.Event" executor::Event, executor::event::Type, 9;
    "master.Call" master::Call, master::call::Type, 39;
    "master.Response" master::Response, master::response::Type, 19;
    "master.Event" master::Event, master::event::Type, 9;
    "agent.Call" agent::Call, agent::call::Type, 32;
    "agent.Response" agent::Response, agent::response::Type, 17;
    "agent.ProcessIO" agent::ProcessIo, agent::process_io::Type, 2;
}

impl Api for scheduler::ApiResult {
    const NAME: &str = "scheduler.APIResult";

    fn kind(&self) -> Option<String> {
        None
    }

    fn kinds() -> Vec<&'static str> {
        Vec::new()
    }
}

/// Checks that the JSON and the protobuf bytes of each case decode to the same message, and that
/// encoding the message reproduces both exactly.
fn check<M: Api>() {
    let cases = cases(&format!("{}.txt", M::NAME));
    let mut kinds = BTreeSet::new();
    for Case { name, second_line: text, third_line: hex } in &cases {
        let bytes = unhex(hex);
        let decoded: M = decode_checked(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        let parsed: M =
            json::from_slice(text.as_bytes()).unwrap_or_else(|error| panic!("{name}: {error}"));

        assert_eq!(
            parsed, decoded,
            "{name}: the JSON and the protobuf bytes decode to different messages"
        );
        assert_eq!(
            &json::to_string(&decoded),
            text,
            "{name}: the JSON encoding differs from Mesos"
        );
        assert_eq!(
            to_hex(&parsed.encode_to_vec()),
            *hex,
            "{name}: the protobuf encoding differs from Mesos"
        );
        kinds.extend(decoded.kind());
    }

    let untested: Vec<&str> =
        M::kinds().into_iter().filter(|kind| !kinds.contains(*kind)).collect();
    assert!(
        !cases.is_empty() && untested.is_empty(),
        "{} has no test vector for {untested:?}",
        M::NAME
    );
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks that JSON includes the defaults of fields that the protobuf bytes omit.
fn check_defaults<M: Api>() -> usize {
    let cases = cases(&format!("defaults/{}.txt", M::NAME));
    for Case { name, second_line: text, third_line: hex } in &cases {
        let decoded: M =
            decode_checked(&unhex(hex)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(&json::to_string(&decoded), text, "{name}");
        assert_eq!(
            to_hex(&decoded.encode_to_vec()),
            *hex,
            "{name}: the protobuf encoding differs from Mesos"
        );
    }
    cases.len()
}

/// Checks non-canonical JSON, which Mesos never writes but either accepts or rejects.
fn check_tolerant<M: Api>() -> usize {
    let cases = cases(&format!("tolerant/{}.txt", M::NAME));
    for Case { name, second_line: text, third_line: expected } in &cases {
        let got = match json::from_slice::<M>(text.as_bytes()) {
            Ok(message) => json::to_string(&message),
            Err(error) => format!("refused: {error}"),
        };
        assert_eq!(&got, expected, "{name}");
    }
    cases.len()
}

/// Checks that the error lists all missing required fields, named as Google's protobuf names them.
fn check_broken<M: Api>() -> usize {
    let cases = cases(&format!("broken/{}.txt", M::NAME));
    for Case { name, second_line: hex, third_line: expected_error } in &cases {
        let error = decode_checked::<M>(&unhex(hex)).expect_err(name);
        let DecodeError::Missing { fields } = &error else { panic!("{name}: {error}") };

        let expected = expected_error
            .strip_prefix("Missing required fields: ")
            .expect("the error should list the missing fields");
        let found: BTreeSet<&str> = fields.iter().map(String::as_str).collect();
        assert_eq!(found, expected.split(", ").collect::<BTreeSet<&str>>(), "{name}");
        assert!(error.to_string().starts_with("Missing required fields: "), "{error}");
    }
    cases.len()
}

macro_rules! all {
    ($check:ident) => {
        [
            $check::<scheduler::Call>(),
            $check::<scheduler::Event>(),
            $check::<scheduler::ApiResult>(),
            $check::<executor::Call>(),
            $check::<executor::Event>(),
            $check::<master::Call>(),
            $check::<master::Response>(),
            $check::<master::Event>(),
            $check::<agent::Call>(),
            $check::<agent::Response>(),
            $check::<agent::ProcessIo>(),
        ]
    };
}

#[test]
fn encodings_match_mesos() {
    all!(check);
}

#[test]
fn json_includes_defaults() {
    assert!(all!(check_defaults).into_iter().sum::<usize>() >= 9);
}

#[test]
fn non_canonical_json_is_accepted_or_rejected_with_reason() {
    assert!(all!(check_tolerant).into_iter().sum::<usize>() >= 40);
}

#[test]
fn protobuf_error_names_missing_required_fields() {
    assert!(all!(check_broken).into_iter().sum::<usize>() >= 10);
}
