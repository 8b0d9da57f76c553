#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| scatterhoard_import::fuzz::redis_file(input));
