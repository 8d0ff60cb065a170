//! HyperLogLog commands. A HyperLogLog is a string in Redis's format.

mod sketch;

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{Action, Frame, NotifyEvent, ValueType};

use self::sketch::{DENSE_HEADER, DENSE_LEN, REGISTERS, Register, Sketch};
use super::string::{load_existing, load_range, store_as, store_ranges};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail};
use crate::key_spec::KeySpec;
use crate::spec::{Spec, first, row};
use crate::strings::StringWrite;

const GROUP: &str = "hyperloglog";
/// The work of visiting every register.
const SCAN_WORK: usize = 4 * REGISTERS;
/// With more elements, or more changes, it is cheaper to read and write the whole sketch.
const MAX_LOOKED_UP: usize = 64;
const MAX_CHANGED: usize = 8;

// Unlike in Redis, PFCOUNT only reads: it does not store the cardinality that it computes.
pub(super) const SPECS: &[Spec] = &[
    row(
        ("pfadd", -2),
        (GROUP, &["write", "denyoom", "fast"]),
        first::INSERT,
        pfadd,
        "Adds elements to a HyperLogLog.",
    ),
    row(
        ("pfcount", -2),
        (GROUP, &["readonly"]),
        &[KeySpec::range(1, -1, 1, KeySpec::READ)],
        pfcount,
        "Estimates the number of distinct elements.",
    ),
    row(
        ("pfmerge", -2),
        (GROUP, &["write", "denyoom"]),
        &[KeySpec::at(1, &["RW", "access", "insert"]), KeySpec::range(2, -1, 1, KeySpec::READ)],
        pfmerge,
        "Merges HyperLogLogs into the first.",
    ),
    row(
        ("pfdebug", 3),
        (GROUP, &["write", "denyoom", "admin"]),
        &[KeySpec::at(2, &["RW", "access"])],
        pfdebug,
        "Shows or changes the encoding of a HyperLogLog.",
    ),
    row(
        ("pfselftest", 1),
        (GROUP, &["admin", "noscript"]),
        &[],
        pfselftest,
        "Checks the estimator and both encodings.",
    ),
];

fn pfadd(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    if args.rest(2).len() <= MAX_LOOKED_UP
        && is_dense_in_pages(db, args.at(1))?
        && let Some(groups) = changed_groups(db, args.at(1), args.rest(2))?
    {
        let is_changed = !groups.is_empty();
        let ranges = groups.into_iter().map(|(offset, group)| (offset, group.to_vec()));
        store_ranges(db, args.at(1), ranges.collect(), NotifyEvent::PfAdd)?;
        return Ok(Frame::count(is_changed));
    }
    let stored = open(db, args.at(1))?;
    let mut is_changed = stored.is_none();
    let mut sketch = stored.unwrap_or_default();
    for element in args.rest(2) {
        db.work(element.len() + 100)?;
        is_changed |= sketch.add(element);
    }
    if is_changed {
        save(db, args.at(1), sketch)?;
    }
    Ok(Frame::count(is_changed))
}

/// Whether a key holds a sketch as [`save`] stores a dense one, and so has no cardinality to invalidate.
fn is_dense_in_pages(db: &mut Db<'_, '_>, key: &Bytes) -> Result<bool> {
    if db.header(key)?.is_none_or(|header| header.value_type != ValueType::PAGED_STRING) {
        return Ok(false);
    }
    let (len, header) = load_range(db, key, 0, DENSE_HEADER.len() as i64 - 1)?;
    Ok(len == DENSE_LEN && header == DENSE_HEADER[..])
}

/// The new bytes of the groups of registers that elements raise, by offset; `None` if they are too many.
fn changed_groups(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    elements: &[Bytes],
) -> Result<Option<BTreeMap<usize, [u8; 3]>>> {
    let mut groups = BTreeMap::new();
    for element in elements {
        db.work(element.len())?;
        let register = Register::of(element);
        let offset = register.group_offset();
        let (_, stored) = load_range(db, key, offset as i64, offset as i64 + 2)?;
        let group = groups.get(&offset).or(stored.first_chunk());
        groups.extend(group.and_then(|group| register.raised(group)).map(|new| (offset, new)));
        if groups.len() > MAX_CHANGED {
            return Ok(None);
        }
    }
    Ok(Some(groups))
}

fn pfcount(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(union(db, args)?.estimate()))
}

fn pfmerge(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let union = union(db, args)?;
    save(db, args.at(1), union).map(|()| Frame::OK)
}

/// `PFDEBUG ENCODING | DECODE | TODENSE | GETREG key`
fn pfdebug(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut sketch) = open(db, args.at(2))? else {
        return fail("The specified key does not exist");
    };
    if is(args.at(1), "DECODE") {
        return sketch.describe_runs().map_or_else(
            || fail("HLL encoding is not sparse"),
            |text| Ok(Frame::Bulk(text.into())),
        );
    }
    let was_sparse = sketch.promote();
    let reply = match args.at(1) {
        word if is(word, "ENCODING") => {
            return Ok(Frame::simple(if was_sparse { "sparse" } else { "dense" }));
        }
        word if is(word, "TODENSE") => Frame::count(was_sparse),
        word if is(word, "GETREG") => {
            let mut registers = vec![Frame::Integer(0); REGISTERS];
            sketch.for_each(|index, rank| {
                if let Some(register) = registers.get_mut(index) {
                    *register = Frame::count(rank);
                }
            });
            Frame::Array(registers)
        }
        word => {
            return fail(format!(
                "Unknown PFDEBUG subcommand '{:.128}'",
                String::from_utf8_lossy(word)
            ));
        }
    };
    if was_sparse {
        save(db, args.at(2), sketch)?;
    }
    Ok(reply)
}

/// Fails if an estimate is off by more than five percent, which is six standard errors.
fn pfselftest(db: &mut Db<'_, '_>, _: Args<'_>) -> Result<Frame> {
    let mut sketch = Sketch::default();
    for count in 1..=1_u64 << 16 {
        db.work(100)?;
        sketch.add(&count.to_le_bytes());
        if count.is_power_of_two() {
            sketch = Sketch::decode(&sketch.encode())?;
            if sketch.estimate().abs_diff(count) > count / 20 {
                return fail(format!("the estimate for {count} elements is wrong"));
            }
        }
    }
    Ok(Frame::OK)
}

fn union(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Sketch> {
    let mut union = open(db, args.at(1))?.unwrap_or_default();
    db.work(SCAN_WORK)?;
    for key in args.rest(2) {
        if let Some(other) = open(db, key)? {
            db.work(SCAN_WORK)?;
            union.merge(&other);
        }
    }
    Ok(union)
}

fn open(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<Sketch>> {
    Ok(load_existing(db, key)?.map(|value| Sketch::decode(&value)).transpose()?)
}

fn save(db: &mut Db<'_, '_>, key: &Bytes, sketch: Sketch) -> Result<()> {
    let value = Bytes::from(sketch.encode());
    let is_dense = value.len() == DENSE_LEN;
    let write = if is_dense { StringWrite::InSmallPages } else { StringWrite::Ordinary };
    store_as(db, key, Action::Put { value, expiry: None, tag: 0 }, write)?;
    db.relabel(NotifyEvent::PfAdd)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PageSizes;
    use crate::testing::Client;

    fn add(client: &mut Client, key: &str, elements: std::ops::Range<u32>) -> String {
        let elements = Vec::from_iter(elements.map(|element| element.to_string()));
        client.run(&format!("PFADD {key} {}", elements.join(" ")))
    }

    #[test]
    fn adding_to_dense_sketch_logs_little_and_gives_the_same_bytes() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        client.now_ms = 1_800_000_000_000;
        add(&mut client, "whole", 0..6000);
        add(&mut client, "k", 0..5000);
        client.check(&[("EXPIRE k 100", "1")]);
        client.gathers = true;
        let mut logged = 0;
        for first in (5000..6000).step_by(2) {
            let reply = add(&mut client, "k", first..first + 2);
            let bytes = client.apply();
            assert_eq!(reply, if bytes > 0 { "1" } else { "0" });
            logged += bytes;
        }
        assert!(logged / 500 < 1000, "{logged} bytes");
        assert_eq!(client.call(["GET", "k"]), client.call(["GET", "whole"]));
        client.check(&[("PFADD k 1 5999", "0"), ("TTL k", "100")]);
    }

    #[test]
    fn adding_in_place_is_one_notification_and_one_event() {
        let mut client = Client::paging(PageSizes::DEFAULT);
        add(&mut client, "k", 0..5000);
        client
            .overlay
            .record_notifications(Some((kvorum_core::Slot::default(), kvorum_core::NodeId::FIRST)));
        client.events = Some(Vec::new());
        assert_eq!(add(&mut client, "k", 5000..5008), "1");
        assert_eq!(client.notified, ["pfadd k"]);
        assert_eq!(client.events.unwrap().len(), 1);
    }

    #[test]
    fn cardinality_that_redis_has_cached_is_invalidated() {
        let mut client = Client::paging(PageSizes::TINY);
        add(&mut client, "k", 0..5000);
        client.call([&b"SETRANGE"[..], b"k", b"8", &5000_u64.to_le_bytes()]);
        assert_eq!(add(&mut client, "k", 5000..5008), "1");
        let header = Frame::Bulk(DENSE_HEADER.to_vec().into());
        assert_eq!(client.call(["GETRANGE", "k", "0", "15"]), header);
    }
}
