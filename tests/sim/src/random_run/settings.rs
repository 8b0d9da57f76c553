//! The settings of a random run. Each has its own random numbers, from the seed and its name. So none depends on another,
//! and a new one changes none of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::Coverage;

/// The variable that fixes settings in all runs, such as `nodes=1 standalone=true`.
const VARIABLE: &str = "SETTINGS";

/// The values that one run has drawn.
pub(super) struct Settings {
    seed: u64,
    fixed: BTreeMap<String, String>,
    /// Each possible `name=value`, with the count 1 if the run has it.
    counts: Coverage,
}

impl Settings {
    /// `preset` has the form of [`VARIABLE`], which overrides it.
    pub(super) fn new(seed: u64, preset: &str) -> Self {
        let text = format!("{preset} {}", std::env::var(VARIABLE).unwrap_or_default());
        let parse = |word: &str| {
            let (name, value) = word.split_once('=').expect("a setting is name=value");
            (name.to_owned(), value.to_owned())
        };
        let fixed = text.split_whitespace().map(parse).collect();
        Self { seed, fixed, counts: Coverage::default() }
    }

    /// Draws one of the values, each with its weight.
    pub(super) fn draw<T: Copy + Debug>(&mut self, name: &str, values: &[(T, u32)]) -> T {
        self.draw_valid(name, values, |_| true)
    }

    /// As [`Self::draw`], if the product does not accept all values with the earlier settings.
    pub(super) fn draw_valid<T: Copy + Debug>(
        &mut self,
        name: &str,
        values: &[(T, u32)],
        is_valid: impl Fn(T) -> bool,
    ) -> T {
        let fixed = self.fixed.remove(name);
        let mut possible = values.to_vec();
        possible.retain(|&(it, _)| is_valid(it));
        if let Some(fixed) = fixed {
            let labels = Vec::from_iter(values.iter().map(|it| label(it.0)));
            assert!(labels.contains(&fixed), "{name} is one of {labels:?}");
            possible = possible
                .iter()
                .find(|it| label(it.0) == fixed)
                .map_or(possible.clone(), |it| vec![*it]);
        }
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.seed.to_le_bytes());
        seed[8..][..name.len()].copy_from_slice(name.as_bytes());
        let drawn = possible.choose_weighted(&mut StdRng::from_seed(seed), |it| it.1);
        let drawn = drawn.expect("one value is always valid").0;
        for (value, _) in values {
            let count = u64::from(label(value) == label(drawn));
            self.counts.add_many(&format!("{name}={}", label(value)), count);
        }
        drawn
    }

    /// Returns true in one of this many runs.
    pub(super) fn one_in(&mut self, name: &str, runs_count: u32) -> bool {
        self.draw(name, &[(true, 1), (false, runs_count - 1)])
    }

    pub(super) fn has_slow_links(&mut self) -> bool {
        self.one_in("slow-links", 2)
    }

    /// The counts for [`pairs_never_met`].
    pub(super) fn into_counts(self) -> Coverage {
        assert!(self.fixed.is_empty(), "no such settings: {:?}; there are {self}", self.fixed);
        self.counts
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let drawn = self.counts.iter().filter(|(_, count)| *count > 0);
        f.write_str(&Vec::from_iter(drawn.map(|(setting, _)| setting)).join(" "))
    }
}

/// Draws and prints the setting `slow-links`, for a run that has no other settings.
#[must_use]
pub fn has_slow_links(seed: u64) -> bool {
    let mut settings = Settings::new(seed, "");
    let has_slow_links = settings.has_slow_links();
    println!("settings: {settings}");
    has_slow_links
}

fn label(value: impl Debug) -> String {
    format!("{value:?}").trim_start_matches("Some(").trim_end_matches(')').to_lowercase()
}

/// For each value of a setting in these runs, the values of later settings that no run had together with it. Values that
/// no run had at all are left out: their counts show that.
#[must_use]
pub fn pairs_never_met(runs: &[Coverage]) -> BTreeMap<&str, Vec<&str>> {
    let drawn = runs.iter().flat_map(Coverage::iter).filter(|(_, count)| *count > 0);
    let values = BTreeSet::from_iter(drawn.filter_map(|(it, _)| Some((it.split_once('=')?.0, it))));
    let mut pairs = BTreeMap::<_, Vec<_>>::new();
    for &(name, one) in &values {
        for &(_, other) in values.iter().filter(|(other_name, _)| *other_name > name) {
            if !runs.iter().any(|run| run.get(one) > 0 && run.get(other) > 0) {
                pairs.entry(one).or_default().push(other);
            }
        }
    }
    pairs
}
