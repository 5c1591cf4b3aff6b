//! The options that the launcher passes in `argv[1]`.

use crate::protocol::option;

/// See [`option`] for the meaning of the fields.
#[derive(Clone, Copy, Default)]
pub struct Options {
    pub stop_signal: u8,
    pub terminal: bool,
    pub signal_command_only: bool,
    pub nested_namespace: bool,
    pub drop_kill: bool,
    pub input: bool,
    pub output_packets: bool,
    pub executable: bool,
    pub rootless: bool,
    pub image: bool,
}

impl Options {
    pub fn parse(text: &[u8]) -> Options {
        let mut options = Options::default();
        for &byte in text {
            match byte {
                b'0'..=b'9' => options.stop_signal = options.stop_signal * 10 + (byte - b'0'),
                option::TERMINAL => options.terminal = true,
                option::SIGNAL_COMMAND_ONLY => options.signal_command_only = true,
                option::NESTED_NAMESPACE => options.nested_namespace = true,
                option::DROP_KILL => options.drop_kill = true,
                option::INPUT => options.input = true,
                option::OUTPUT_PACKETS => options.output_packets = true,
                option::EXECUTABLE => options.executable = true,
                option::ROOTLESS => options.rootless = true,
                option::IMAGE => options.image = true,
                _ => {}
            }
        }
        options
    }
}
