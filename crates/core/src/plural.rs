//! Counts with their nouns, for messages.

use core::fmt::Display;

/// "1 node" or "3 nodes", for a noun whose plural ends in an added s.
#[must_use]
pub fn counted(count: impl Display + Copy, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|count| counted(count, "key")), ["0 keys", "1 key", "11 keys"]);
    }
}
