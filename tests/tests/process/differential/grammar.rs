//! Random commands from a grammar.
//!
//! A rule is a line `name = alternative | alternative`; an indented line continues it. An alternative may start with
//! a weight, such as `3:`. Its words are those of [`Request::parse`], or:
//!
//! | word | meaning |
//! |---|---|
//! | `$name` | an alternative of this rule |
//! | `$name*` | the same, zero to two times |
//! | `$name?`, `word?` | optional; patterns of one or two characters, such as `m?`, stay as they are |
//! | `-3..5` | an integer from this half-open range |
//! | `2×#,m#` | the words between the commas, repeated and numbered: `1 m1 2 m2` |
//! | `;` | the end of a command |

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::{LazyJust, Union};
use scatterhoard_tests::process::differential::Request;

type Words = BoxedStrategy<Vec<String>>;

/// The alternatives of each rule. Rules must not be recursive.
pub(super) struct Grammar(BTreeMap<String, String>);

impl Grammar {
    pub(super) fn parse(text: &str) -> Self {
        let joined = text.replace("\n  |", " |");
        let lines = joined.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rules = lines.map(|line| line.split_once(" = ").expect(line));
        Self(rules.map(|(name, rule)| (name.to_owned(), rule.to_owned())).collect())
    }

    /// Generates the commands of a rule.
    pub(super) fn requests(&self, name: &str) -> BoxedStrategy<Vec<Request>> {
        let parse = |words: Vec<String>| words.join(" ").split(" ; ").map(Request::parse).collect();
        self.rule(name).prop_map(parse).boxed()
    }

    fn rule(&self, name: &str) -> Words {
        let alternatives = self.0.get(name).expect(name).split(" | ").map(|text| {
            let weighted = text.split_once(": ").map(|(it, rest)| (it.parse().expect(text), rest));
            let (weight, words) = weighted.unwrap_or((1, text));
            let words: Vec<_> = words.split(' ').map(|word| self.word(word)).collect();
            (weight, words.prop_map(|words| words.concat()).boxed())
        });
        Union::new_weighted(alternatives.collect()).boxed()
    }

    fn word(&self, word: &str) -> Words {
        let repeated =
            |word, counts| vec(self.word(word), counts).prop_map(|it| it.concat()).boxed();
        let is_rule = word.len() > 1 && word.starts_with('$');
        if let Some(optional) = word.strip_suffix('?').filter(|it| it.len() > 1) {
            repeated(optional, 0..2)
        } else if let Some(rule) = word.strip_suffix('*').filter(|_| is_rule) {
            repeated(rule, 0..3)
        } else if is_rule {
            self.rule(&word[1..])
        } else if let Some((start, end)) = word.split_once("..") {
            let [start, end] = [start, end].map(|it| it.parse::<i64>().expect(word));
            (start..end).prop_map(|number| vec![number.to_string()]).boxed()
        } else if let Some((count, pattern)) = word.split_once('×') {
            let (count, pattern) = (count.parse::<u32>().expect(word), pattern.to_owned());
            LazyJust::new(move || numbered(count, &pattern)).boxed()
        } else {
            Just(vec![word.to_owned()]).boxed()
        }
    }
}

fn numbered(count: u32, pattern: &str) -> Vec<String> {
    let words =
        |number: u32| pattern.split(',').map(move |it| it.replace('#', &number.to_string()));
    (1..=count).flat_map(words).collect()
}
