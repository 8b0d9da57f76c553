#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| scatterhoard_node::storage::fuzz::data_file(input));
