#![no_main]
#![expect(dead_code, reason = "modules of the binary crate `hoard`; not all items are used")]

#[path = "../../../../cli/src/args/mod.rs"]
mod args;
#[path = "../../../../cli/src/config"]
mod config {
    pub(crate) mod address;
    pub(crate) mod fuzz;
    pub(crate) mod redis_conf;
    pub(crate) mod settings;
}

use scatterhoard_node::settings::units;
use scatterhoard_transfer::remote;

libfuzzer_sys::fuzz_target!(|input: &[u8]| config::fuzz::config(input));
