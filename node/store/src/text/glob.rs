//! Glob patterns like in Redis: `*`, `?`, `[a-c]`, `[^x]`, and `\` to escape the next character.
//!
//! Matching takes at most (length of pattern × length of text) steps for any pattern. Clients choose the
//! pattern, and Redis's own matcher is exponential in the number of stars.

/// A pattern with more groups of stars before its end matches nothing, as in Redis, which limits its recursion.
const STARS_COUNT_MAX: usize = 1000;

/// A pattern. All byte strings are valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Glob<'a>(&'a [u8]);

impl<'a> Glob<'a> {
    /// Creates a pattern from its text.
    #[must_use]
    pub const fn new(pattern: &'a [u8]) -> Self {
        Self(pattern)
    }

    /// The text of the pattern.
    #[must_use]
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// Returns true if the pattern consists only of stars and therefore matches everything.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|&byte| byte == b'*')
    }

    /// Returns true if the pattern matches the whole text.
    #[must_use]
    pub fn matches(&self, text: &[u8]) -> bool {
        matches_by(self.0, text, |byte| byte)
    }

    /// Returns true if the pattern matches the whole text. Ignores the case of ASCII letters.
    #[must_use]
    pub fn matches_ignoring_case(&self, text: &[u8]) -> bool {
        matches_by(self.0, text, |byte| byte.to_ascii_lowercase())
    }
}

impl std::fmt::Debug for Glob<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Glob({})", self.0.escape_ascii())
    }
}

/// Matches greedily, and backtracks only to the last star. That is sufficient: if the text after a later star
/// can match at all, an earlier star never needs to match more than it already does.
fn matches_by(pattern: &[u8], text: &[u8], fold: impl Fn(u8) -> u8) -> bool {
    let (mut at_pattern, mut at_text) = (0, 0);
    // The pattern position after the last star, and the text position up to which that star matches.
    let mut star: Option<(usize, usize)> = None;
    let mut stars_count = 0;
    loop {
        if pattern.get(at_pattern) == Some(&b'*') {
            at_pattern += 1;
            if at_pattern == pattern.len() {
                return true;
            }
            stars_count += usize::from(pattern[at_pattern] != b'*');
            if stars_count > STARS_COUNT_MAX {
                return false;
            }
            star = Some((at_pattern, at_text));
            continue;
        }
        let Some(&byte) = text.get(at_text) else {
            return at_pattern == pattern.len();
        };
        if let Some(next) = matches_one(&pattern[at_pattern..], byte, &fold) {
            at_pattern += next;
            at_text += 1;
            continue;
        }
        let Some((after_star, reach)) = &mut star else {
            return false;
        };
        *reach += 1;
        at_pattern = *after_star;
        at_text = *reach;
    }
}

/// Number of pattern bytes that match this byte; `None` if they do not match. The pattern must not start with
/// a star.
fn matches_one(pattern: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> Option<usize> {
    let same = |expected: u8| fold(expected) == fold(byte);
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'[', class @ ..] => {
            let (matched, length) = matches_class(class, fold(byte), fold);
            matched.then_some(1 + length)
        }
        [b'\\', escaped, ..] => same(*escaped).then_some(2),
        [literal, ..] => same(*literal).then_some(1),
    }
}

/// Returns whether the class, without its `[`, includes the byte, and the length of the class. Like in Redis,
/// an unclosed class ends with the pattern, and the bounds of a range may be in either order.
fn matches_class(class: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut matched = false;
    loop {
        match class[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', escaped, ..] => {
                matched |= fold(escaped) == byte;
                at += 2;
            }
            [first, b'-', last, ..] => {
                let (first, last) = (fold(first), fold(last));
                matched |= (first.min(last)..=first.max(last)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                matched |= fold(literal) == byte;
                at += 1;
            }
        }
    }
    (matched != negated, at)
}
