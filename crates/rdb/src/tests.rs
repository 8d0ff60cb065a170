//! Files of real servers, whole and damaged. `tests/fixtures.py` writes them.

mod crafted;

use std::fs;
use std::path::Path;

use crc_fast::CrcAlgorithm;
use proptest::prelude::{ProptestConfig, any};
use proptest::sample::{Index, select};
use proptest::{collection, prop_assert, proptest};

use crate::fuzzing::{self, validate};
use crate::{Element, Error, ErrorKind, Item, Key, Kind, Reader, is_rdb};

const LIMIT: usize = 1 << 20;
const SERVERS: [&str; 10] = [
    "redis-6.2",
    "redis-7.0",
    "redis-7.2",
    "redis-7.4",
    "redis-8.6",
    "redis-8.8",
    "redis-8.8-cluster",
    "valkey-9.0",
    "valkey-9.1",
    "valkey-9.1-cluster",
];

#[test]
fn a_file_has_what_its_server_says() {
    for name in SERVERS.into_iter().chain(["legacy"]) {
        let file = fixture(name);
        assert!(is_rdb(&file), "{name}");
        let expected = String::from_utf8(read(&format!("tests/expected/{name}.txt"))).unwrap();
        let mut lines = describe(&file, LIMIT).unwrap_or_else(|error| panic!("{name}: {error}"));
        lines.sort();
        for (line, expected) in lines.iter().zip(expected.lines()) {
            assert_eq!(line, expected, "{name}");
        }
        assert_eq!(lines.len(), expected.lines().count(), "{name}");
        fuzzing::file(&file);
    }
}

#[test]
fn size_limit_skips_elements_but_not_keys() {
    for name in SERVERS.into_iter().filter(|name| !name.ends_with("cluster")) {
        let all = describe(&fixture(name), LIMIT).unwrap();
        let limited = describe(&fixture(name), 128).unwrap();
        for line in all.iter().filter(|line| !limited.contains(line)) {
            let key: Vec<_> = line.split(' ').take(2).collect();
            let mark = format!("{} oversized", key.join(" "));
            assert!(limited.iter().any(|line| line.starts_with(&mark)), "{name} lost {line}");
        }
        let keys = |lines: &[String]| lines.iter().filter(|line| line.contains(" is ")).count();
        assert_eq!(keys(&limited), keys(&all), "{name}");
        // Five pending entries take 200 bytes.
        for mark in ["0 '29' oversized 16384", "15 'stream' oversized 200"] {
            assert!(limited.iter().any(|line| line == mark), "{name} lacks {mark}");
        }
    }
}

#[test]
fn a_changed_value_fails_the_checksum() {
    let mut file = fixture("redis-7.0");
    let at = file.windows(13).position(|window| window == b"the empty key").unwrap();
    file[at] = b'T';
    let error = validate(&file, LIMIT).unwrap_err();
    assert!(matches!(error.kind, ErrorKind::Checksum { .. }), "{error}");
    assert_eq!(error.offset, file.len() as u64 - 8);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn a_truncated_file_is_refused(name in select(&SERVERS[..]), cut in any::<Index>()) {
        let file = fixture(name);
        let len = cut.index(file.len());
        let error = validate(&file[..len], LIMIT).unwrap_err();
        prop_assert!(matches!(error.kind, ErrorKind::Truncated), "{error}");
        prop_assert!(error.offset <= len as u64);
    }

    #[test]
    fn a_changed_byte_is_noticed(name in select(&SERVERS[..]), at in any::<Index>(), flip in 1..=255u8) {
        let mut file = fixture(name);
        *at.get_mut(&mut file) ^= flip;
        prop_assert!(validate(&file, LIMIT).is_err());
    }

    #[test]
    fn any_damage_is_handled(
        name in select(&SERVERS[..]),
        edits in collection::vec((any::<Index>(), 0..3usize, collection::vec(any::<u8>(), 0..3)), 1..4),
    ) {
        let mut file = fixture(name);
        for (at, removed, inserted) in edits {
            let at = at.index(file.len() - removed);
            file.splice(at..at + removed, inserted);
        }
        fuzzing::file(&file);
    }
}

fn read(path: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn fixture(name: &str) -> Vec<u8> {
    read(&format!("../../fuzz/corpus/rdb/{name}.rdb"))
}

/// One line per item and element, as `tests/fixtures.py` writes them.
fn describe(file: &[u8], limit: usize) -> Result<Vec<String>, Error> {
    let mut reader = Reader::new(file, limit)?;
    let mut lines = Vec::new();
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Library { name, .. } => lines.push(format!("library {name}")),
            Item::ModuleData { module } => lines.push(format!("module {module}")),
            Item::Key(key) => {
                let value = describe_value(&mut reader, &key)?;
                let name = show(&key.name);
                lines.extend(value.iter().map(|line| format!("{} {name} {line}", key.db)));
            }
        }
    }
    Ok(lines)
}

fn describe_value(reader: &mut Reader<&[u8]>, key: &Key) -> Result<Vec<String>, Error> {
    let kind = match &key.kind {
        Kind::SortedSet => "zset".to_owned(),
        Kind::Unsupported(name) => name.clone(),
        kind => format!("{kind:?}").to_lowercase(),
    };
    let mut lines = vec![format!("is {kind} {}", or_dash(key.expires_at_ms))];
    let mut group = String::new();
    while let Some(element) = reader.next_element()? {
        lines.push(match element {
            Element::Value(member) if key.kind == Kind::Set => show(&member),
            Element::Value(value) => format!("{} {}", lines.len() - 1, show(&value)),
            Element::Scored { member, score } => {
                format!("{} {:016x}", show(&member), score.to_bits())
            }
            Element::Field { name, value, expires_at_ms } => {
                format!("{} {} {}", show(&name), show(&value), or_dash(expires_at_ms))
            }
            Element::Entry { id, fields } => {
                let fields: Vec<_> =
                    fields.iter().flat_map(|(name, value)| [show(name), show(value)]).collect();
                format!("entry {id} {}", fields.join(" "))
            }
            Element::Counters { last_id, entries_added, max_deleted_id } => {
                format!("counters {last_id} {entries_added} {max_deleted_id}")
            }
            Element::Group { name, last_delivered_id, entries_read } => {
                group = format!("group {}", show(&name));
                format!("{group} {last_delivered_id} {}", or_dash(entries_read))
            }
            Element::Consumer { name, .. } => format!("{group} consumer {}", show(&name)),
            Element::Pending { id, consumer, delivered_at_ms, deliveries } => {
                let consumer = or_dash(consumer.as_deref().map(show));
                format!("{group} pending {id} {consumer} {delivered_at_ms} {deliveries}")
            }
            // No command lists a server's messages, so the tests of RESTORE cover this state.
            Element::IdmpLimits(_)
            | Element::OversizedIdmpMessage(_)
            | Element::IdmpMessage { .. } => continue,
            Element::Oversized { bytes } => format!("oversized {bytes}"),
        });
    }
    Ok(lines)
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

fn show(bytes: &[u8]) -> String {
    if bytes.len() > 24 {
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, bytes);
        return format!("<{}:{crc:08x}>", bytes.len());
    }
    let escape = |byte: &u8| match byte {
        b'!'..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\{byte:02x}"),
    };
    format!("'{}'", bytes.iter().map(escape).collect::<String>())
}
