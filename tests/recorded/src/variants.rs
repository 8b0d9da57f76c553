//! Finds the variants of enums that are in no recording.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The variants that occur in some messages, at any depth, by the list of all variants of their enum.
#[derive(Default)]
pub struct Variants(BTreeMap<String, BTreeSet<String>>);

impl Variants {
    /// Adds the variants of a message. It asks serde, so that no list can be forgotten: the error for an unknown name in
    /// the place of a variant lists all known ones.
    pub fn add<T: Serialize + DeserializeOwned>(&mut self, message: &T) {
        let json = serde_json::to_string(message).expect("it has a form in JSON");
        let mut parts: Vec<_> = json.split('"').collect();
        for at in (1..parts.len()).step_by(2) {
            let name = std::mem::replace(&mut parts[at], "?");
            if let Err(error) = serde_json::from_str::<T>(&parts.join("\""))
                && let Some(rest) = error.to_string().strip_prefix("unknown variant `?`")
            {
                let all: Vec<_> = rest.split('`').skip(1).step_by(2).collect();
                self.0.entry(all.join(" ")).or_default().insert(name.to_owned());
            }
            parts[at] = name;
        }
    }

    /// Checks that each enum has occurred with all its variants.
    ///
    /// # Panics
    /// If not, or if there was no enum.
    pub fn assert_complete(&self) {
        assert!(!self.0.is_empty(), "no message has an enum");
        let missing =
            self.0.iter().flat_map(|(all, seen)| all.split(' ').filter(|it| !seen.contains(*it)));
        let missing: Vec<_> = missing.collect();
        assert!(missing.is_empty(), "no recording has the variants {missing:?}");
    }
}

/// Asserts that each pattern matches one of the values. Does not compile unless the patterns are exhaustive.
#[macro_export]
macro_rules! assert_all_occur {
    ($values:expr; $($pattern:pat),+) => {
        $values.iter().for_each(|value| match value { $($pattern => {})+ });
        $(assert!($values.iter().any(|it| matches!(it, $pattern)), "{}", stringify!($pattern));)+
    };
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use super::*;

    #[test]
    #[should_panic(expected = r#"the variants ["Excluded"]"#)]
    fn a_missing_variant_of_an_inner_enum_is_named() {
        let mut variants = Variants::default();
        variants.add(&[Ok(Bound::Included(1)), Ok(Bound::Unbounded), Err("Excluded".to_owned())]);
        variants.assert_complete();
    }
}
