//! Merges the quarantines of all nodes into one listing.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_client::{Client, Error, QuarantinePage, Quarantined, Version};
use serde_json::{Value, json};

use crate::nodes;
use crate::output::{ago, insert_bytes, size};

/// Records by their versions, each with the nodes that have it.
type Records = BTreeMap<Version, (Quarantined, Vec<u32>)>;

/// One page of the merged listing.
#[derive(Debug, Default)]
pub struct Listing {
    records: Records,
    /// The version from which to go on, if there are more.
    next: Option<Version>,
    /// The nodes that did not answer.
    pub silent: Vec<u32>,
}

/// Asks every node for its records from a version on.
///
/// # Errors
/// If no node answers.
pub async fn list(client: &Client, from: Option<Version>, limit: u32) -> Result<Listing, Error> {
    let mut pages = Vec::new();
    let mut silent = Vec::new();
    for (node, its_client) in nodes::each(client).await? {
        let page = match its_client {
            Some(its_client) => its_client.quarantine(from, limit).await.ok(),
            None => None,
        };
        match page {
            Some(page) => pages.push((node.id, page)),
            None => silent.push(node.id),
        }
    }
    let (records, next) = merge(pages, usize::try_from(limit).unwrap_or(usize::MAX));
    Ok(Listing { records, next, silent })
}

/// The first records of all pages, and where to go on. Nothing behind the end of a page is among
/// them: the next page of that node may have something that comes before it.
fn merge(pages: Vec<(u32, QuarantinePage)>, limit: usize) -> (Records, Option<Version>) {
    let ends: Vec<Version> = pages.iter().filter_map(|(_, page)| page.next).collect();
    let mut records = Records::new();
    for (node, page) in pages {
        for record in page.records {
            let (_, nodes) = records.entry(record.version).or_insert((record, Vec::new()));
            nodes.push(node);
        }
    }
    let full = records.keys().nth(limit).copied();
    let next = ends.into_iter().chain(full).min();
    records.retain(|version, _| next.is_none_or(|next| *version < next));
    (records, next)
}

/// One sentence for each node that does not answer.
pub fn problems(silent: &[u32]) -> Vec<String> {
    let sentence = |id: &u32| format!("node {id} does not answer; it keeps what it has");
    silent.iter().map(sentence).collect()
}

/// The list for people.
pub fn text(listing: &Listing) -> String {
    let mut lines: Vec<String> =
        listing.records.values().map(|(record, nodes)| row(record, nodes)).collect();
    if lines.is_empty() {
        lines.push("nothing is in quarantine".to_owned());
    }
    if let Some(next) = listing.next {
        lines.push(format!("there are more: kvorum repair quarantine list --from {next}"));
    }
    lines.extend(problems(&listing.silent));
    lines.join("\n")
}

/// A record on one line; the key comes last, because it may be long.
pub fn row(record: &Quarantined, nodes: &[u32]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    let what = match record.value_len {
        _ if record.deletion => "deletion".to_owned(),
        Some(length) => size(length.into()),
        None => "value lost".to_owned(),
    };
    let since = UNIX_EPOCH + Duration::from_millis(record.since_ms);
    let age = SystemTime::now().duration_since(since).unwrap_or_default();
    format!(
        "{}  node {}  {:<10}  {:<12}  {:>10}  {}  {}",
        record.version,
        nodes.join(","),
        record.cause,
        ago(age),
        what,
        record.keyspace,
        key(&record.key)
    )
}

/// A key as people can read it, whatever its bytes.
fn key(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("b\"{}\"", key.escape_ascii()),
    }
}

/// The list for programs.
pub fn document(listing: &Listing) -> Value {
    let records = listing.records.values().map(|(one, nodes)| record(one, nodes));
    json!({
        "records": records.collect::<Vec<_>>(),
        "next": listing.next.map(|next| next.to_string()),
        "problems": problems(&listing.silent),
    })
}

/// A record for programs, without its value.
pub fn record(record: &Quarantined, nodes: &[u32]) -> Value {
    let mut document = json!({
        "version": record.version.to_string(),
        "nodes": nodes,
        "keyspace": record.keyspace,
        "cause": record.cause,
        "since_ms": record.since_ms,
        "deletion": record.deletion,
        "value_length": record.value_len,
        "expires_at_ms": record.expires_at_ms,
    });
    insert_bytes(&mut document, "key", &record.key);
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(count: u32) -> Version {
        format!("{count:016x}-00001001").parse().unwrap()
    }

    fn kept(count: u32, key: &'static [u8]) -> Quarantined {
        Quarantined {
            version: version(count),
            keyspace: "eventual".to_owned(),
            key: key.into(),
            cause: "leftover".to_owned(),
            since_ms: 0,
            deletion: false,
            value_len: Some(3),
            value: Default::default(),
            expires_at_ms: None,
        }
    }

    fn page(records: &[u32], next: Option<u32>) -> QuarantinePage {
        let records = records.iter().map(|count| kept(*count, b"k")).collect();
        QuarantinePage { records, next: next.map(version) }
    }

    /// The versions of a merged list, each with its nodes, and where it goes on.
    fn merged(
        pages: &[QuarantinePage],
        limit: usize,
    ) -> (Vec<(Version, Vec<u32>)>, Option<Version>) {
        let (records, next) = merge((1..).zip(pages.iter().cloned()).collect(), limit);
        (records.into_iter().map(|(version, (_, nodes))| (version, nodes)).collect(), next)
    }

    #[test]
    fn merges_node_pages_without_gaps() {
        let whole = merged(&[page(&[1, 4], None), page(&[2, 4], None)], 3);
        let expected = [(version(1), vec![1]), (version(2), vec![2]), (version(4), vec![1, 2])];
        assert_eq!(whole, (expected.to_vec(), None));
        // Node 1 may have version 3 on its next page.
        let cut = merged(&[page(&[1, 2], Some(3)), page(&[4, 5], Some(6))], 2);
        assert_eq!(cut, (vec![(version(1), vec![1]), (version(2), vec![1])], Some(version(3))));
        let full = merged(&[page(&[1, 3], None), page(&[2], None)], 2);
        assert_eq!(full.1, Some(version(3)));
    }

    #[test]
    fn keys_of_any_bytes_can_be_told_apart() {
        assert_eq!(key("gr\u{f6}\u{df}e\n".as_bytes()), "\"gr\u{f6}\u{df}e\\n\"");
        assert_eq!(key(b"\xff\x00a"), "b\"\\xff\\x00a\"");
        assert_eq!(record(&kept(1, b"\xff"), &[2])["key_base64"], "/w==");
    }

    #[test]
    fn a_list_that_is_not_complete_says_so() {
        let (records, next) = merge(vec![(1, page(&[1], Some(2)))], 1);
        let listing = Listing { records, next, silent: vec![3] };
        let shown = text(&listing);
        assert!(shown.contains(&format!("list --from {}", version(2))), "{shown}");
        assert!(shown.contains("node 3 does not answer"), "{shown}");
        assert_eq!(document(&listing)["next"], version(2).to_string());
        assert_eq!(text(&Listing::default()), "nothing is in quarantine");
    }
}
