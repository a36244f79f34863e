//! Glob-style key patterns.

/// Returns `true` if `text` matches the Redis glob `pattern`. `?` matches one byte, `*` matches any number of bytes,
/// `[a-c]` and `[^a]` match one byte from a set, and `\` escapes the next byte.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The backtracking point: the pattern after the last `*`, and the text that it is being matched against.
    let mut retry = None;
    loop {
        let one = match (pattern, text) {
            ([], []) => return true,
            ([b'*', rest @ ..], _) => {
                retry = Some((rest, text));
                pattern = rest;
                continue;
            }
            ([], _) | (_, []) => None,
            (_, [byte, more @ ..]) => one(pattern, *byte).map(|rest| (rest, more)),
        };
        match (one, retry) {
            (Some(next), _) => (pattern, text) = next,
            (None, Some((rest, [_, more @ ..]))) => {
                retry = Some((rest, more));
                (pattern, text) = (rest, more);
            }
            (None, _) => return false,
        }
    }
}

/// Matches the first element of `pattern` against `byte`. Returns the rest of the pattern on a match.
fn one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', set @ ..] => {
            let (is_in, rest) = set_has(set, byte);
            (!is_in).then_some(rest)
        }
        [b'[', set @ ..] => {
            let (is_in, rest) = set_has(set, byte);
            is_in.then_some(rest)
        }
        [b'\\', plain, rest @ ..] | [plain, rest @ ..] => (*plain == byte).then_some(rest),
        [] => None,
    }
}

/// Returns whether `byte` is in the set that ends at the next `]`, and the pattern after the set.
fn set_has(mut set: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_in = false;
    loop {
        set = match set {
            [] => return (is_in, set),
            [b']', rest @ ..] => return (is_in, rest),
            [b'\\', plain, rest @ ..] => {
                is_in |= *plain == byte;
                rest
            }
            [low, b'-', high, rest @ ..] => {
                is_in |= (low.min(high)..=low.max(high)).contains(&&byte);
                rest
            }
            [plain, rest @ ..] => {
                is_in |= *plain == byte;
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, yes, no) in [
            ("*", "", "\0"),
            ("user:*", "user:1", "use:1"),
            ("h?llo", "hello", "hllo"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[a-c]llo", "hbllo", "hdllo"),
            (r"a\*b", "a*b", "aab"),
            ("*a*b", "xaxb", "xbxa"),
        ] {
            assert!(matches(pattern.as_bytes(), yes.as_bytes()), "{pattern} {yes}");
            assert!(
                pattern == "*" || !matches(pattern.as_bytes(), no.as_bytes()),
                "{pattern} {no}"
            );
        }
        let long = "a".repeat(10_000);
        assert!(!matches("a*a*a*a*a*a*a*b".as_bytes(), long.as_bytes()), "no exponential time");
    }
}
