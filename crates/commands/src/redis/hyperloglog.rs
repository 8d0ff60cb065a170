//! HyperLogLog commands. A HyperLogLog is a string in Redis's format.

mod sketch;

use bytes::Bytes;
use kvorum_core::{Action, Frame, NotifyEvent};

use self::sketch::{REGISTERS, Sketch};
use super::string::{load_existing, store};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail};
use crate::key_spec::KeySpec;
use crate::spec::{Spec, first, row};

const GROUP: &str = "hyperloglog";
/// The work of visiting every register.
const SCAN_WORK: usize = 4 * REGISTERS;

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
    store(db, key, Action::Put { value: sketch.encode().into(), expiry: None, tag: 0 })?;
    db.relabel(NotifyEvent::PfAdd)
}
