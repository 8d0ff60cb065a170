//! Glob patterns of SCAN, PSUBSCRIBE and CONFIG GET, as redis-server matches them.

/// The most [steps](cost) that one call may take without a look at the clock.
pub const MAX_COST: usize = 1 << 26;

/// Whether `text` as a whole matches `pattern`: `*`, `?`, `[a-z]`, `[^a-z]`, and a backslash
/// before a byte that is meant as itself.
///
/// Takes time proportional to the product of the lengths at most: a star is only ever retried for
/// the last one seen, because an earlier one could not do better.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    let mut last_star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            if rest.is_empty() {
                return true;
            }
            pattern = rest;
            last_star = Some((pattern, text));
            continue;
        }
        let step = match text.split_first() {
            None if pattern.is_empty() => return true,
            None => None,
            Some((&byte, after)) => match_one(pattern, byte).map(|pattern| (pattern, after)),
        };
        match (step, last_star) {
            (Some(next), _) => (pattern, text) = next,
            (None, Some((behind_star, [_, after @ ..]))) => {
                last_star = Some((behind_star, after));
                (pattern, text) = (behind_star, after);
            }
            (None, _) => return false,
        }
    }
}

/// Upper bound on the steps that [`matches()`] takes for a text of this length.
#[must_use]
pub fn cost(pattern: &[u8], text_len: usize) -> usize {
    let retried = pattern.iter().skip_while(|byte| **byte != b'*').skip(1).count();
    retried.saturating_mul(text_len).saturating_add(pattern.len())
}

/// Matches one byte against the first element of a pattern; returns the rest of the pattern.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', rest @ ..] => match_class(rest, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

/// Matches one byte against a class whose opening bracket is already read. A class that is never
/// closed ends with the pattern.
fn match_class(class: &[u8], byte: u8) -> Option<&[u8]> {
    let (negated, mut class) = match class {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, class),
    };
    let mut found = false;
    loop {
        class = match class {
            [] => break,
            [b']', rest @ ..] => {
                class = rest;
                break;
            }
            [b'\\', literal, rest @ ..] => {
                found |= *literal == byte;
                rest
            }
            [low, b'-', high, rest @ ..] => {
                found |= (*low.min(high)..=*low.max(high)).contains(&byte);
                rest
            }
            [literal, rest @ ..] => {
                found |= *literal == byte;
                rest
            }
        };
    }
    (found != negated).then_some(class)
}

/// The bytes with which everything that matches begins.
#[must_use]
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let special = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    pattern.get(..special.unwrap_or(pattern.len())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h*l?", "hello", true),
            ("*a*b*c", "xxaxxbxxbxc", true),
            ("*a*b*c", "xxaxxbxxbx", false),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[^e]llo", "hallo", true),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("h[a-c]llo", "hdllo", false),
            (r"\*", "*", true),
            (r"\*", "x", false),
            (r"[\]]", "]", true),
            ("[ab", "a", true),
            ("a**", "a", true),
            ("user:*", "user:1", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_hostile_pattern_takes_no_exponential_time() {
        let pattern = "a*".repeat(200) + "b";
        let text = "a".repeat(4096);
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }

    #[test]
    fn the_literal_prefix_ends_at_the_first_special_byte() {
        for (pattern, prefix) in [("user:*", "user:"), ("*", ""), ("a\\*", "a"), ("key", "key")] {
            assert_eq!(literal_prefix(pattern.as_bytes()), prefix.as_bytes());
        }
    }
}
