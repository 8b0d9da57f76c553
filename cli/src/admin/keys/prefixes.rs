//! Groups a sample by the prefixes of its keys, and estimates each group. Pure.
//!
//! Applications differ in the number of segments before an id: `user:7`, `:1:views.decorators.cache.…`. So a prefix grows as long as
//! it divides its keys into a few large groups.

use std::collections::BTreeMap;

use serde::Serialize;

use super::contents::Observation;

/// A longer prefix needs this part of the keys or of the memory of its database.
const SHARE_MIN: f64 = 0.01;

/// A segment with more frequent values is an id.
const BRANCHES_COUNT_MAX: usize = 12;

/// Standard deviations that contain 95 % of a normal distribution.
const DEVIATIONS: f64 = 1.96;

#[derive(Clone, Copy)]
pub(super) struct Grouping<'a> {
    pub(super) separators: &'a [u8],
    pub(super) depth_max: usize,
    /// Number of prefixes. The others are one group.
    pub(super) count: usize,
}

/// A number, and the error that is not exceeded in 95 % of samples.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Estimate {
    pub(super) value: f64,
    pub(super) error: f64,
}

/// The keys with a prefix, without those of a longer one.
#[derive(Debug)]
pub(super) struct Group<'k> {
    /// Empty for all remaining keys.
    pub(super) prefix: &'k [u8],
    members: Vec<&'k Observation>,
}

impl<'k> Group<'k> {
    pub(super) fn of_all(observations: &'k [Observation]) -> Self {
        Self { prefix: b"", members: observations.iter().collect() }
    }

    pub(super) fn keys(&self) -> Estimate {
        self.estimate(|_| 1.0)
    }

    pub(super) fn memory_bytes(&self) -> Estimate {
        self.estimate(|it| it.memory_bytes as f64)
    }

    /// `None` if the sample has none of the keys.
    pub(super) fn share_without_ttl(&self) -> Option<Estimate> {
        let known = || self.members.iter().filter(|it| it.has_ttl.is_some());
        let total: f64 = known().map(|it| it.weight).sum();
        let lasting = known().filter(|it| it.has_ttl == Some(false));
        let value = lasting.fold(0.0, |sum, it| sum + it.weight) / total;
        // Agresti and Coull: without the four added keys, a share of 0 or 1 would have no error.
        let count = known().filter(|it| it.draws_count.is_some()).count() as f64;
        let adjusted = (value * count + 2.0) / (count + 4.0);
        let variance = if count > 0.0 { adjusted * (1.0 - adjusted) / (count + 4.0) } else { 0.0 };
        (total > 0.0).then(|| Estimate { value, error: DEVIATIONS * variance.sqrt() })
    }

    /// The sum of a quantity over all keys for which the members stand.
    fn estimate(&self, quantity: impl Fn(&Observation) -> f64) -> Estimate {
        let mut value = 0.0;
        let mut squares = 0.0;
        let mut sums_of_samples = BTreeMap::<usize, f64>::new();
        for member in &self.members {
            let part = member.weight * quantity(member);
            value += part;
            if let Some(draws_count) = member.draws_count {
                squares += part * part;
                *sums_of_samples.entry(draws_count).or_default() += part;
            }
        }
        let means: f64 = sums_of_samples.iter().map(|(&count, sum)| sum * sum / count as f64).sum();
        Estimate {
            value: value.round(),
            error: (DEVIATIONS * (squares - means).max(0.0).sqrt()).round(),
        }
    }

    fn has_several_keys(&self) -> bool {
        self.members.iter().any(|it| it.key != self.members[0].key)
    }
}

impl Grouping<'_> {
    /// The groups with the most memory first, and then that of the remaining keys.
    pub(super) fn groups(self, observations: &[Observation]) -> Vec<Group<'_>> {
        let all = Group::of_all(observations);
        let keys_min = all.keys().value * SHARE_MIN;
        let bytes_min = all.memory_bytes().value * SHARE_MIN;
        let has_much_memory = |it: &Group<'_>| it.memory_bytes().value >= bytes_min;
        let is_large = |it: &Group<'_>| {
            it.has_several_keys() && (it.keys().value >= keys_min || has_much_memory(it))
        };
        let (mut rest, first) = self.split(all, |it| it.has_several_keys() || has_much_memory(it));
        let mut open = Vec::from_iter(first.into_iter().map(|it| (it, 1)));
        let mut groups = Vec::new();
        while let Some((group, depth)) = open.pop() {
            let count = group.members.len();
            let is_branch = |it: &Group<'_>| {
                depth < self.depth_max
                    && (is_large(it) || it.members.len() == count && it.has_several_keys())
            };
            let (mut own, branches) = self.split(group, is_branch);
            if branches.len() > BRANCHES_COUNT_MAX {
                own.members.extend(branches.into_iter().flat_map(|it| it.members));
            } else {
                open.extend(branches.into_iter().map(|it| (it, depth + 1)));
            }
            groups.extend((!own.members.is_empty()).then_some(own));
        }
        groups.sort_by_cached_key(|it| (u64::MAX - it.memory_bytes().value as u64, it.prefix));
        let small = groups.split_off(self.count.min(groups.len()));
        for Group { prefix, members } in small {
            let parents = groups.iter_mut().filter(|it| prefix.starts_with(it.prefix));
            parents.max_by_key(|it| it.prefix.len()).unwrap_or(&mut rest).members.extend(members);
        }
        groups.extend((!rest.members.is_empty()).then_some(rest));
        groups
    }

    /// Divides a group by the next segment. Returns the keys that stay, and the groups that are accepted.
    fn split<'k>(
        self,
        group: Group<'k>,
        is_accepted: impl Fn(&Group<'k>) -> bool,
    ) -> (Group<'k>, Vec<Group<'k>>) {
        let mut own = Group { prefix: group.prefix, members: Vec::new() };
        let mut by_prefix = BTreeMap::<_, Vec<_>>::new();
        for member in group.members {
            let rest = &member.key[group.prefix.len()..];
            match rest.iter().position(|it| self.separators.contains(it)) {
                Some(at) => by_prefix
                    .entry(&member.key[..=group.prefix.len() + at])
                    .or_default()
                    .push(member),
                None => own.members.push(member),
            }
        }
        let branches = by_prefix.into_iter().map(|(prefix, members)| Group { prefix, members });
        let (accepted, others): (Vec<_>, Vec<_>) = branches.partition(is_accepted);
        own.members.extend(others.into_iter().flat_map(|it| it.members));
        (own, accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPING: Grouping<'_> = Grouping { separators: b":.-", depth_max: 8, count: 20 };

    /// All keys of a database. `#` in a pattern stands for each number below its count.
    fn keys(patterns: &[(&str, usize)]) -> Vec<Observation> {
        let key = |pattern: &str, number: usize| Observation {
            key: pattern.replace('#', &number.to_string()).into_bytes(),
            memory_bytes: 100,
            has_ttl: Some(number.is_multiple_of(4)),
            weight: 1.0,
            draws_count: None,
        };
        patterns
            .iter()
            .flat_map(|&(it, count)| (0..count).map(move |number| key(it, number)))
            .collect()
    }

    fn described(grouping: Grouping<'_>, observations: &[Observation]) -> String {
        let groups = grouping.groups(observations);
        let rows =
            groups.iter().map(|it| format!("{}={}", it.prefix.escape_ascii(), it.keys().value));
        Vec::from_iter(rows).join(" ")
    }

    #[test]
    fn a_prefix_ends_before_an_id() {
        let all = keys(&[
            (":1:views.cache.#", 500),
            ("app:user:#:name", 200),
            ("app:user:#:mail", 200),
            ("app:session:#", 300),
            ("celery-task-meta-#", 5),
            ("plain#", 40),
        ]);
        assert_eq!(
            described(GROUPING, &all),
            ":1:views.cache.=500 app:user:=400 app:session:=300 celery-task-meta-=5 =40"
        );
        let shallow = Grouping { depth_max: 1, count: 2, ..GROUPING };
        assert_eq!(described(shallow, &all), "app:=700 :=500 =45");
    }

    #[test]
    fn few_ids_with_several_keys_each_are_no_prefixes() {
        assert_eq!(described(GROUPING, &keys(&[("u:#:a", 30), ("u:#:b", 30)])), "u:=60");
    }

    #[test]
    fn all_keys_have_no_error() {
        let all = keys(&[("u:#", 400)]);
        let group = Group::of_all(&all);
        assert_eq!(group.memory_bytes(), Estimate { value: 40_000.0, error: 0.0 });
        assert_eq!(group.share_without_ttl(), Some(Estimate { value: 0.75, error: 0.0 }));
    }

    #[test]
    fn the_error_of_a_count_is_that_of_a_binomial_distribution() {
        let mut sample = keys(&[("a:#", 100), ("b:#", 300)]);
        for it in &mut sample {
            it.weight = 1000.0;
            it.draws_count = Some(400);
        }
        let groups = GROUPING.groups(&sample);
        let error = (1.96 * 1000.0 * (400.0_f64 * 0.25 * 0.75).sqrt()).round();
        assert_eq!(groups[1].keys(), Estimate { value: 100_000.0, error });
        assert_eq!(Group::of_all(&sample).keys().error, 0.0);
    }
}
