//! XCLAIM and XAUTOCLAIM.

use bytes::Bytes;
use kvorum_core::Frame;

use super::groups::{Group, Pending};
use super::id::Id;
use super::reply::{array, no_key_or_group, quoted};
use super::store::Stream;
use crate::args::{Args, is, parse_integer};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

const DEFAULT_COUNT: u64 = 100;
/// The largest COUNT that Redis accepts.
const MAX_COUNT: i64 = i64::MAX / 16;
/// XAUTOCLAIM examines at most so many pending entries for each that it may claim.
const ATTEMPTS_PER_CLAIM: u64 = 10;
/// The pending entries that XAUTOCLAIM reads at a time.
const SCAN_STEP: u64 = 64;

pub(super) fn xclaim(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let key = args.at(1);
    let name = args.at(2);
    let now_ms = db.now_ms();
    let (mut stream, mut group) =
        Stream::open_group(db, key, name)?.ok_or_else(|| no_key_or_group(key, name, ""))?;
    let mut claim = Claim::new(args, "XCLAIM", now_ms)?;
    let ids: Vec<_> = args.rest(5).iter().map_while(|word| Id::parse(word).ok()).collect();
    let (force, last_id) = claim.parse_options(args.rest(5 + ids.len()))?;
    if last_id > group.last_delivered {
        group.last_delivered = last_id;
        stream.groups().update(&group)?;
    }
    for id in ids {
        let pending = stream.groups().pending(&group, id)?;
        match pending {
            Some(pending) => claim.examine(&mut stream, &group, &pending)?,
            None if force && stream.contains(id)? => claim.take(&mut stream, &group, id, 1)?,
            None => {}
        }
    }
    stream.see_consumer(&group, claim.consumer)?;
    stream.save()?;
    Ok(Frame::Array(claim.claimed))
}

pub(super) fn xautoclaim(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut claim = Claim::new(args, "XAUTOCLAIM", db.now_ms())?;
    let mut ids = Id::parse_start(args.at(5))?..=Id::MAX;
    let mut count = DEFAULT_COUNT;
    let mut words = args.rest(6).iter();
    while let Some(word) = words.next() {
        if is(word, "JUSTID") {
            claim.just_id = true;
            continue;
        }
        let Some(value) = words.next().filter(|_| is(word, "COUNT")) else { return syntax() };
        let Some(value @ 1..=MAX_COUNT) = parse_integer(value) else {
            return fail("COUNT must be > 0");
        };
        count = value.unsigned_abs();
    }
    let key = args.at(1);
    let name = args.at(2);
    let (mut stream, group) =
        Stream::open_group(db, key, name)?.ok_or_else(|| no_key_or_group(key, name, ""))?;
    let mut attempts = count * ATTEMPTS_PER_CLAIM;
    let cursor = 'scan: loop {
        let step = stream.groups().select(&group.pel(), ids, SCAN_STEP, |_| true)?;
        let Some(last) = step.last() else { break Id::MIN };
        ids = last.id.successors();
        for pending in &step {
            if attempts == 0 || (claim.claimed.len() + claim.deleted.len()) as u64 == count {
                break 'scan pending.id;
            }
            attempts -= 1;
            claim.examine(&mut stream, &group, pending)?;
        }
    };
    stream.see_consumer(&group, claim.consumer)?;
    stream.save()?;
    Ok(Frame::Array(vec![cursor.into(), Frame::Array(claim.claimed), array(claim.deleted)]))
}

/// The transfer of pending entries to a consumer.
struct Claim<'w> {
    consumer: &'w Bytes,
    /// The consumer's number, once it has got an entry.
    owner: Option<u64>,
    now_ms: u64,
    min_idle_ms: u64,
    delivered_ms: u64,
    /// RETRYCOUNT.
    deliveries: Option<u64>,
    just_id: bool,
    claimed: Vec<Frame>,
    /// Pending ids whose entries no longer exist.
    deleted: Vec<Id>,
}

impl<'w> Claim<'w> {
    fn new(args: Args<'w>, command: &str, now_ms: u64) -> Result<Claim<'w>> {
        let Some(min_idle_ms) = parse_integer(args.at(4)) else {
            return fail(format!("Invalid min-idle-time argument for {command}"));
        };
        Ok(Claim {
            consumer: args.at(3),
            owner: None,
            now_ms,
            min_idle_ms: min_idle_ms.try_into().unwrap_or(0),
            delivered_ms: now_ms,
            deliveries: None,
            just_id: false,
            claimed: Vec::new(),
            deleted: Vec::new(),
        })
    }

    /// Parses the options of XCLAIM, and returns FORCE and LASTID.
    fn parse_options(&mut self, words: &[Bytes]) -> Result<(bool, Id)> {
        let mut words = words.iter();
        let mut force = false;
        let mut last_id = Id::MIN;
        let now_ms = self.now_ms;
        let number = |value: &[u8], option: &str| match parse_integer(value) {
            Some(number) => Ok(u64::try_from(number).ok()),
            None => fail(format!("Invalid {option} option argument for XCLAIM")),
        };
        while let Some(word) = words.next() {
            if is(word, "FORCE") || is(word, "JUSTID") {
                force |= is(word, "FORCE");
                self.just_id |= is(word, "JUSTID");
                continue;
            }
            // A delivery time in the future or before 1970 means now.
            match words.next() {
                Some(value) if is(word, "IDLE") => {
                    let time_ms = number(value, "IDLE")?.and_then(|ms| now_ms.checked_sub(ms));
                    self.delivered_ms = time_ms.unwrap_or(now_ms);
                }
                Some(value) if is(word, "TIME") => {
                    self.delivered_ms = number(value, "TIME")?.map_or(now_ms, |ms| ms.min(now_ms));
                }
                Some(value) if is(word, "RETRYCOUNT") => {
                    self.deliveries = number(value, "RETRYCOUNT")?;
                }
                Some(value) if is(word, "LASTID") => last_id = Id::parse(value)?,
                _ => return fail(format!("Unrecognized XCLAIM option {}", quoted(word))),
            }
        }
        Ok((force, last_id))
    }

    /// Takes a pending entry if it is idle enough, or drops it if its entry was deleted.
    fn examine(
        &mut self,
        stream: &mut Stream<'_, '_, '_>,
        group: &Group,
        pending: &Pending,
    ) -> Result<()> {
        if !stream.contains(pending.id)? {
            self.deleted.push(pending.id);
            stream.groups().release(group, pending)
        } else if pending.idle_ms(self.now_ms) >= self.min_idle_ms {
            self.take(stream, group, pending.id, pending.deliveries)
        } else {
            Ok(())
        }
    }

    /// Takes an existing entry that has had so many deliveries.
    fn take(
        &mut self,
        stream: &mut Stream<'_, '_, '_>,
        group: &Group,
        id: Id,
        deliveries: u64,
    ) -> Result<()> {
        let owner = match self.owner {
            Some(owner) => owner,
            None => stream.activate_consumer(group, self.consumer)?,
        };
        self.owner = Some(owner);
        let deliveries =
            self.deliveries.unwrap_or(deliveries.saturating_add((!self.just_id).into()));
        stream
            .groups()
            .assign(group, &Pending { id, owner, delivered_ms: self.delivered_ms, deliveries })?;
        let reply = if self.just_id { Some(id.into()) } else { stream.entry(id)?.map(Frame::from) };
        self.claimed.extend(reply);
        Ok(())
    }
}
