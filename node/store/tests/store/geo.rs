//! Tests of searches for positions.

use proptest::collection::vec;
use proptest::prelude::*;
use scatterhoard_store::{
    CollectionRead, CollectionWrite, Derivation, DistanceUnit, GeoCenter, GeoDetails, GeoPosition,
    GeoRead, GeoSearch, GeoShape, GeoStorage, MultiKeyWrite, Read, Reply, SHORT_READ_ELEMENTS_MAX,
    ScoreCondition, SortedSetRead, SortedSetWrite, Write,
};

use crate::partition::Partition;

const KEY: &[u8] = b"g";

/// The name of each member is its index.
fn with_members(positions: impl Iterator<Item = GeoPosition>) -> Partition {
    let named: Vec<_> =
        positions.enumerate().map(|(at, it)| (it.score(), at.to_string())).collect();
    let members = named.iter().map(|(score, name)| (*score, name.as_bytes())).collect();
    let op = SortedSetWrite::Add { members, when: ScoreCondition::ALWAYS, counts_changed: false };
    let mut partition = Partition::new();
    partition.write(Write::Collection { key: KEY, op: CollectionWrite::SortedSet { op } });
    partition
}

fn around_first(radius: f64) -> GeoSearch<'static> {
    GeoSearch {
        center: GeoCenter::Member { member: b"0" },
        shape: GeoShape::Circle { radius },
        unit: DistanceUnit::Meters,
        order: None,
        count: None,
        stops_early: false,
    }
}

fn read<'p>(partition: &'p Partition, op: GeoRead<'_>) -> Reply<'p> {
    let op = CollectionRead::SortedSet(SortedSetRead::Geo(op));
    partition.read(KEY, Read::Collection { key: KEY, op })
}

fn search<'p>(partition: &'p Partition, search: GeoSearch<'_>) -> Reply<'p> {
    read(partition, GeoRead::Search { search: Box::new(search), details: GeoDetails::default() })
}

#[test]
fn a_stored_search_has_the_event_of_its_command() {
    let mut partition = with_members([GeoPosition { longitude: 1.0, latitude: 2.0 }].into_iter());
    let cases = [(false, &["new", "geosearchstore"][..]), (true, &["georadiusstore"])];
    for (is_radius_command, names) in cases {
        let storage = GeoStorage { has_distances: false, is_radius_command };
        let source = Derivation::GeoSearch { key: KEY, search: around_first(1.0), storage };
        partition.store.record_events("Ezn".parse().unwrap());
        let store = MultiKeyWrite::Store { to: b"{g}2", source: Box::new(source) };
        assert_eq!(partition.write(Write::MultiKey(store)), Reply::Int(1));
        assert!(partition.store.take_events().iter().map(|event| &event.name).eq(names));
    }
}

#[test]
fn only_the_members_near_the_area_make_a_search_long() {
    let at = |longitude| GeoPosition { longitude, latitude: 0.0 };
    let crowd = std::iter::repeat_n(at(1.0), SHORT_READ_ELEMENTS_MAX);
    let partition = with_members([at(0.0)].into_iter().chain(crowd));
    let first = Reply::Tuple(vec![Reply::Bulk(b"0".into())]);
    let attempt = |search| {
        let op = GeoRead::Search { search: Box::new(search), details: GeoDetails::default() };
        let op = CollectionRead::SortedSet(SortedSetRead::Geo(op));
        let reply =
            partition.store.try_read(None, &Read::Collection { key: KEY, op }, partition.now);
        reply.map(|(reply, _)| reply)
    };
    assert_eq!(attempt(around_first(1e3)), Some(first.clone()));
    assert_eq!(attempt(around_first(1e6)), None);
    let any = GeoSearch { count: Some(1), stops_early: true, ..around_first(1e6) };
    assert_eq!(attempt(any), Some(first));
}

proptest! {
    #[test]
    fn a_search_finds_each_member_within_the_radius_once(
        center in (-180.0..180.0_f64, -70.0..70.0_f64),
        offsets in vec((-2.0..2.0, -2.0..2.0), 200),
        radius in (0..20).prop_map(|exponent| 1.3 * f64::from(1 << exponent)),
    ) {
        let position = |(east, north): (f64, f64)| GeoPosition {
            longitude: (center.0 + east * radius / 1e5 + 180.0).rem_euclid(360.0) - 180.0,
            latitude: center.1 + north * radius / 1e5,
        };
        let partition = with_members([(0.0, 0.0)].into_iter().chain(offsets).map(position));
        let Reply::Tuple(found) = search(&partition, around_first(radius)) else { panic!() };
        for name in (0..=200).map(|index| index.to_string()) {
            let (members, unit) = ([b"0", name.as_bytes()], DistanceUnit::Meters);
            let Reply::Bulk(text) = read(&partition, GeoRead::Distance { members, unit }) else { panic!() };
            let meters: f64 = str::from_utf8(&text).unwrap().parse().unwrap();
            let count = found.iter().filter(|it| **it == Reply::Bulk(name.as_bytes().into())).count();
            // The text is rounded.
            prop_assert!(count == usize::from(meters < radius) || (meters - radius).abs() < 1e-4, "{name}");
        }
    }
}
