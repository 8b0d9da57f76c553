#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| scatterhoard_command::acl::fuzz::rules(input));
