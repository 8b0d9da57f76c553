//! Placeholders in the text of an SQL statement. Pure.

use std::ops::Range;

/// A part of a statement outside of quotes and comments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    /// `?`, or `?1` with this number.
    Question(Option<usize>),
    /// `$1`.
    Dollar(usize),
    /// `??`.
    DoubleQuestion,
}

/// Replaces the placeholders `?`, `?1` and `$1`: `write` gets the index of the value, and appends the new text.
///
/// `??` is a question mark. So is `?`, if each value has a placeholder with `$`.
///
/// # Errors
/// The numbers of placeholders and values differ.
pub(crate) fn replace_placeholders(
    sql: &str,
    values_count: usize,
    mut write: impl FnMut(usize, &mut String),
) -> Result<String, String> {
    let marks = marks(sql);
    let has_dollar = |number| marks.iter().any(|(_, mark)| *mark == Mark::Dollar(number));
    let has_operators = values_count > 0 && (1..=values_count).all(has_dollar);
    let mut replaced = String::with_capacity(sql.len() * 2);
    let (mut copied, mut last, mut used_max) = (0, 0, 0);
    for (range, mark) in marks.iter().cloned() {
        replaced.push_str(&sql[copied..range.start]);
        copied = range.end;
        last = match mark {
            Mark::DoubleQuestion => {
                replaced.push('?');
                continue;
            }
            Mark::Question(_) if has_operators => {
                replaced.push_str(&sql[range]);
                continue;
            }
            Mark::Question(None) => last + 1,
            Mark::Question(Some(number)) | Mark::Dollar(number) => number,
        };
        if !(1..=values_count).contains(&last) {
            return Err(format!("no value for placeholder {last}; write ?? for a question mark"));
        }
        used_max = used_max.max(last);
        write(last - 1, &mut replaced);
    }
    if used_max < values_count {
        return Err(format!("{values_count} values for {used_max} placeholders"));
    }
    Ok(replaced + &sql[copied..])
}

fn marks(sql: &str) -> Vec<(Range<usize>, Mark)> {
    let (mut marks, mut at) = (Vec::new(), 0);
    while at < sql.len() {
        let (len, mark) = token(&sql[at..]);
        marks.extend(mark.map(|mark| (at..at + len, mark)));
        at += len;
    }
    marks
}

/// Returns the length of the first token. An unclosed quote or comment reaches to the end.
fn token(sql: &str) -> (usize, Option<Mark>) {
    let until = |start: usize, end: &str| {
        sql[start..].find(end).map_or(sql.len(), |at| start + at + end.len())
    };
    let numbered = |mark: fn(usize) -> Mark| {
        let len = 1 + sql[1..].bytes().take_while(u8::is_ascii_digit).count();
        (len, Some(mark(sql[1..len].parse().unwrap_or(usize::MAX))))
    };
    let len = match sql.as_bytes() {
        [b'?', b'?', ..] => return (2, Some(Mark::DoubleQuestion)),
        [b'?', b'0'..=b'9', ..] => return numbered(|number| Mark::Question(Some(number))),
        [b'?', ..] => return (1, Some(Mark::Question(None))),
        [b'$', b'0'..=b'9', ..] => return numbered(Mark::Dollar),
        [b'$', rest @ ..] => {
            let tag_len = 1 + rest.iter().take_while(|byte| is_in_name(**byte)).count();
            match sql[tag_len..].starts_with('$') {
                true => until(tag_len + 1, &sql[..=tag_len]),
                false => 1,
            }
        }
        // A doubled quote inside of quotes ends them and starts them again.
        [b'\'' | b'"' | b'`', ..] => until(1, &sql[..1]),
        [b'e' | b'E', b'\'', ..] => escaped_text_len(sql.as_bytes()),
        [b'-', b'-', ..] => until(2, "\n"),
        // Only PostgreSQL has nested comments.
        [b'/', b'*', ..] => nested_comment_len(sql.as_bytes()).unwrap_or_else(|| until(2, "*/")),
        bytes => bytes.iter().take_while(|&&byte| is_in_name(byte) || byte == b'$').count().max(1),
    };
    (len, None)
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Length of `E'…'`, in which a backslash escapes the next character.
fn escaped_text_len(sql: &[u8]) -> usize {
    let mut at = 2;
    loop {
        match &sql[at..] {
            [] => return at,
            [b'\\', _, ..] | [b'\'', b'\'', ..] => at += 2,
            [b'\'', ..] => return at + 1,
            _ => at += 1,
        }
    }
}

fn nested_comment_len(sql: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        match &sql[at..] {
            [] => return None,
            [b'/', b'*', ..] => (at, depth) = (at + 2, depth + 1),
            [b'*', b'/', ..] => (at, depth) = (at + 2, depth - 1),
            _ => at += 1,
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::*;

    fn replaced(sql: &str, values_count: usize) -> Result<String, String> {
        replace_placeholders(sql, values_count, |index, text| *text += &format!("<{index}>"))
    }

    #[test]
    fn placeholders_outside_of_quotes_and_comments_are_replaced() {
        for (sql, expected) in [
            ("a ? b ?", "a <0> b <1>"),
            ("$2::text OR $1", "<1>::text OR <0>"),
            ("?2 ?1 ?1", "<1> <0> <0>"),
            ("$1, ?", "<0>, <1>"),
            (r#"'?' "it''s ?" ? 'it''s ?' `?` ?"#, r#"'?' "it''s ?" <0> 'it''s ?' `?` <1>"#),
            ("a ?? ? $ ?", "a ? <0> $ <1>"),
            ("a ? $1 AND a ?| $2 AND a ?? 'b'", "a ? <0> AND a ?| <1> AND a ? 'b'"),
            ("? -- it's?\n? -- ?", "<0> -- it's?\n<1> -- ?"),
            ("? /* ' /* ? */ ? */ ? /* /* */", "<0> /* ' /* ? */ ? */ <1> /* /* */"),
            (r"E'\'?''?' ? date'\' ?", r"E'\'?''?' <0> date'\' <1>"),
            ("$$?$$ ? $é$ $$ ? $é$ a$1 ?", "$$?$$ <0> $é$ $$ ? $é$ a$1 <1>"),
            ("? ? 'unclosed ?", "<0> <1> 'unclosed ?"),
        ] {
            assert_eq!(replaced(sql, 2).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn each_value_needs_a_placeholder_and_each_placeholder_a_value() {
        for (sql, count) in [("?", 0), ("?", 2), ("$2", 1), ("?0", 1), ("", 1)] {
            assert!(replaced(sql, count).is_err(), "{sql} with {count}");
        }
    }

    proptest! {
        #[test]
        fn any_text_without_placeholders_is_unchanged(sql in r#"[-'"/*$eé\\ \n]{0,12}"#) {
            assert_eq!(replaced(&sql, 0), Ok(sql));
        }
    }
}
