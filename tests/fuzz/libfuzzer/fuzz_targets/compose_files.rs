#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| mezzo_tests_fuzz::run("compose_files", data));
