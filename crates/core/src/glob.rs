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
    let mut pattern = pattern;
    let mut text = text;
    let mut last_star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            last_star = Some((pattern, text));
            // What follows the last star can only match the end of the text.
            if let Some(len) =
                elements(rest).try_fold(0, |len, at| (!is_star(at)).then_some(len + 1))
            {
                let Some(end) = text.len().checked_sub(len).and_then(|at| text.get(at..)) else {
                    return false;
                };
                (text, last_star) = (end, None);
            }
            continue;
        }
        let step = match text.split_first() {
            None if pattern.is_empty() => return true,
            None => None,
            Some((&byte, after)) => {
                match_one(pattern, byte).and_then(|(found, rest)| found.then_some((rest, after)))
            }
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
    let mut stars = elements(pattern).filter(|at| is_star(at)).map(<[u8]>::len);
    let retried = stars.next().zip(stars.last()).map_or(0, |(first, last)| first - last - 1);
    retried.saturating_mul(text_len).saturating_add(pattern.len())
}

/// The pattern from each of its elements on.
fn elements(pattern: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(pattern), |at| Some(match_one(at, 0)?.1)).filter(|at| !at.is_empty())
}

fn is_star(pattern: &[u8]) -> bool {
    pattern.starts_with(b"*")
}

/// Whether a byte matches the first element of a pattern, and the rest of the pattern.
fn match_one(pattern: &[u8], byte: u8) -> Option<(bool, &[u8])> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some((true, rest)),
        [b'[', rest @ ..] => Some(match_class(rest, byte)),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => Some((*literal == byte, rest)),
    }
}

/// Matches one byte against a class whose opening bracket is already read. A class that is never
/// closed ends with the pattern.
fn match_class(class: &[u8], byte: u8) -> (bool, &[u8]) {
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
    (found != negated, class)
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
            ("ab*ba", "aba", false),
            ("*[*x]?", "aa*b", true),
            (r"*\*", "a*b*", true),
            ("*ab*ab", "abab", true),
            ("*ab*ab", "aab", false),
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
    fn only_what_lies_between_stars_is_retried() {
        for (pattern, retried) in [("app:*:news", 0), ("*[*]a", 0), ("*ab*", 2), ("a*b*c*d", 3)] {
            assert_eq!(cost(pattern.as_bytes(), 100), 100 * retried + pattern.len(), "{pattern}");
        }
    }

    #[test]
    fn literal_prefix_ends_at_first_metacharacter() {
        for (pattern, prefix) in [("user:*", "user:"), ("*", ""), ("a\\*", "a"), ("key", "key")] {
            assert_eq!(literal_prefix(pattern.as_bytes()), prefix.as_bytes());
        }
    }
}
