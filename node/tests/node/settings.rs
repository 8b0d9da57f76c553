//! The tests of the binary have an example for every setting. They do not link the server, so they cannot check that.

#[path = "../../../tests/tests/process/redis_conf/examples.rs"]
mod examples;

use std::collections::BTreeSet;

use scatterhoard_node::settings::{Config, SETTINGS};

#[test]
fn every_setting_has_an_example() {
    let declared = BTreeSet::from_iter(SETTINGS.iter().map(|it| it.flag.name));
    assert_eq!(BTreeSet::from_iter(examples::VALUES.iter().map(|it| it.0)), declared);
    assert_eq!(Vec::from_iter(Config::names_without_flag()), examples::NAMES_WITHOUT_FLAG);
}
