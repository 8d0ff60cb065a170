//! The hot and the big keys in `kvorum top`, over all nodes that tell theirs.

use std::cmp::Reverse;

use kvorum_client::{Client, TopKey, TopKeys};
use kvorum_server::escape;
use serde_json::{Value, json};

use crate::nodes;
use crate::output::size;

/// How many keys of each kind are shown.
const SHOWN: usize = 5;

/// Asks every node. One that does not answer, or refuses the user, adds nothing.
pub async fn ask(client: &Client) -> TopKeys {
    let answers = nodes::ask_each(client, |own| async move { own.top_keys().await }).await;
    merge(answers.into_iter().flatten().filter_map(|(_, keys)| keys))
}

/// Each node counts its own clients, so rates add up, and the largest size counts.
fn merge(nodes: impl Iterator<Item = TopKeys>) -> TopKeys {
    let (hot, big): (Vec<_>, Vec<_>) = nodes.map(|keys| (keys.hot, keys.big)).unzip();
    TopKeys { hot: top(hot.concat(), u64::saturating_add), big: top(big.concat(), u64::max) }
}

fn top(keys: Vec<TopKey>, combine: fn(u64, u64) -> u64) -> Vec<TopKey> {
    let mut merged: Vec<TopKey> = Vec::new();
    for key in keys {
        match merged.iter_mut().find(|one| one.keyspace == key.keyspace && one.key == key.key) {
            Some(one) => one.amount = combine(one.amount, key.amount),
            None => merged.push(key),
        }
    }
    merged.sort_by_key(|one| Reverse(one.amount));
    merged.truncate(SHOWN);
    merged
}

/// A paragraph for each kind that has keys.
pub fn lines(keys: &TopKeys) -> Vec<String> {
    let hot = paragraph("hot keys", &keys.hot, |rate| format!("{rate}/s"));
    [hot, paragraph("big keys", &keys.big, size)].concat()
}

fn paragraph(title: &str, keys: &[TopKey], amount: fn(u64) -> String) -> Vec<String> {
    if keys.is_empty() {
        return Vec::new();
    }
    let line = |one: &TopKey| {
        format!("{:>10}  {}  {}", amount(one.amount), one.keyspace, escape::field(&one.key))
    };
    [String::new(), title.to_owned()].into_iter().chain(keys.iter().map(line)).collect()
}

/// The keys as JSON, with the amount in a field of this name.
pub fn document(keys: &[TopKey], amount: &str) -> Value {
    let key = |one: &TopKey| json!({"keyspace": one.keyspace, "key": escape::field(&one.key), amount: one.amount});
    keys.iter().map(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_add_up_over_nodes_and_keys_stay_text() {
        let key = |key: &'static str, amount| TopKey {
            keyspace: "default".to_owned(),
            key: key.into(),
            amount,
        };
        let one = TopKeys { hot: vec![key("a", 7), key("b\x1b", 5)], big: vec![key("c", 9)] };
        let other = TopKeys { hot: vec![key("b\x1b", 5)], big: vec![key("c", 8)] };
        let lines = lines(&merge([one, other].into_iter()));
        let big = format!("{}  default  c", size(9));
        let expected =
            ["", "hot keys", r"10/s  default  b\x1b", "7/s  default  a", "", "big keys", &big];
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line.trim())), expected);
    }
}
