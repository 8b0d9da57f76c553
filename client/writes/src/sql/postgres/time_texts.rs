//! The parts of a text that PostgreSQL ignores for a type without a time zone, or without a time of day. Pure.
//!
//! It accepts many spellings: <https://www.postgresql.org/docs/current/datetime-input-rules.html>. So each word that is not
//! known to be something else counts as a zone.

/// Words that are no zones. Three or more of their first letters are, too.
const WORDS: &str = "january february march april may june july august september october november december \
    monday tuesday wednesday thursday friday saturday sunday am pm ad bc at on t j \
    infinity epoch now today tomorrow yesterday allballs empty";

const UTC_WORDS: [&str; 8] = ["z", "zulu", "ut", "utc", "uct", "gmt", "etc", "universal"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Zone {
    Absent,
    Utc,
    Other,
}

pub(super) fn zone(text: &str) -> Zone {
    let text = text.to_ascii_lowercase();
    let words = text.split(|it: char| !it.is_ascii_alphabetic()).filter(|it| !it.is_empty());
    let named = words.map(|word| {
        let is_word = |known: &str| known == word || (word.len() >= 3 && known.starts_with(word));
        match word {
            _ if WORDS.split(' ').any(is_word) => Zone::Absent,
            _ if UTC_WORDS.contains(&word) => Zone::Utc,
            _ => Zone::Other,
        }
    });
    let time_end = time_of_day(&text).map(|time| time.end);
    let offsets = text.match_indices(['+', '-']).filter_map(|(at, sign)| {
        // Other hyphens are those of a date.
        let follows_word = [" ", "utc", "gmt", "m"].iter().any(|it| text[..at].ends_with(it));
        let is_sign = at > 0 && (sign == "+" || follows_word || time_end == Some(at));
        is_sign.then(|| {
            if is_zero(digits(text[at + 1..].trim_start())) { Zone::Utc } else { Zone::Other }
        })
    });
    named.chain(offsets).max().unwrap_or(Zone::Absent)
}

/// Returns true for a time of day other than midnight.
pub(super) fn has_time(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    time_of_day(&text).is_some_and(|time| {
        let is_morning = text[time.end..].trim_start().starts_with("am");
        let time = &text[time];
        !is_zero(time.strip_prefix("12").filter(|_| is_morning).unwrap_or(time))
    })
}

/// Finds `12:00:00.5`, or the same without colons.
fn time_of_day(text: &str) -> Option<std::ops::Range<usize>> {
    let after_separator = text.match_indices([' ', 't', '_']).map(|(at, _)| at + 1);
    [0].into_iter().chain(after_separator).find_map(|start| {
        let time = digits(&text[start..]);
        let follows_t = text[..start]
            .strip_suffix('t')
            .is_some_and(|it| it.ends_with(|it: char| it.is_ascii_digit()));
        let follows_date = text[..start].matches(|it: char| it.is_ascii_digit()).count() >= 5;
        let length = time.find('.').unwrap_or(time.len());
        let is_compact = follows_t || (follows_date && matches!(length, 4 | 6));
        (time.contains(':') || is_compact).then_some(start..start + time.len())
    })
}

/// Returns the digits, colons and points at the start.
fn digits(text: &str) -> &str {
    text.split(|it| !matches!(it, '0'..='9' | ':' | '.')).next().unwrap_or_default()
}

fn is_zero(digits: &str) -> bool {
    !digits.contains(|it| matches!(it, '1'..='9'))
}
