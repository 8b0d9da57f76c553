//! Text from users and other nodes, made safe for terminals and logs: control characters could move the cursor, change
//! the clipboard, or forge a line.

const REPLACEMENT: &str = "\u{fffd}";

/// Includes the characters that reverse the direction of the text after them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces all control characters.
pub fn plain_line(text: &str) -> String {
    text.replace(is_control, REPLACEMENT)
}

/// Replaces the control characters other than line breaks and tabs.
pub fn plain_text(text: &str) -> String {
    text.replace(|c: char| is_control(c) && !matches!(c, '\n' | '\t'), REPLACEMENT)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_reverse_the_rest_of_its_line() {
        assert_eq!(super::plain_line("\u{e4}\u{202e}b"), "\u{e4}\u{fffd}b");
    }
}
