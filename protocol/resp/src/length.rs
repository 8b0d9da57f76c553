//! Finds the end of an encoded reply without decoding it.

/// The length of the first reply in these bytes, at any depth of nesting. `None` if it is incomplete or malformed.
#[must_use]
pub fn reply_length(bytes: &[u8]) -> Option<usize> {
    let (mut end, mut missing_count) = (0, 1_usize);
    while missing_count > 0 {
        let rest = bytes.get(end..)?;
        let (&kind, text) = rest[..memchr::memchr(b'\n', rest)?].split_first()?;
        end += text.len() + 2;
        missing_count -= 1;
        let number =
            || str::from_utf8(text).ok()?.trim_end().parse::<u32>().ok().map(|it| it as usize);
        match kind {
            _ if text == b"-1\r" => {}
            b'$' | b'=' | b'!' => end += number()? + 2,
            b'*' | b'~' | b'>' => missing_count = missing_count.checked_add(number()?)?,
            b'%' => missing_count = missing_count.checked_add(2 * number()?)?,
            _ => {}
        }
    }
    (end <= bytes.len()).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_after_all_its_elements() {
        let reply = b"*4\r\n$2\r\n\r\n\r\n$-1\r\n%1\r\n+a\r\n*0\r\n:-1\r\n";
        assert_eq!(reply_length(&[reply, &b"+OK\r\n"[..]].concat()), Some(reply.len()));
        assert!((0..reply.len()).all(|end| reply_length(&reply[..end]).is_none()));
    }
}
