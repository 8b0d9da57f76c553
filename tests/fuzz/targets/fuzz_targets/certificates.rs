#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| scatterhoard_tls::fuzz::certificates(input));
