#![no_main]
#![expect(dead_code, reason = "modules of the binary crate `hoard`; not all items are used")]

#[path = "../../../../cli/src/address.rs"]
mod address;
#[path = "../../../../cli/src/args/mod.rs"]
mod args;
#[path = "../../../../cli/src/redis_conf/mod.rs"]
mod redis_conf;
#[path = "../../../../cli/src/settings.rs"]
mod settings;

use scatterhoard_node::settings::units;

libfuzzer_sys::fuzz_target!(|input: &[u8]| redis_conf::fuzz::file(input));
