//! Deletion with regard to consumer groups: XDELEX, XACKDEL, and trimming with DELREF or ACKED.

use std::collections::VecDeque;

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent};

use super::groups::Group;
use super::id::Id;
use super::store::Stream;
use crate::args::{Args, at_least, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

const READ_AHEAD: u64 = 256;

/// The replies about one id.
const NOT_FOUND: Frame = Frame::Integer(-1);
const DELETED: Frame = Frame::Integer(1);
const STILL_NEEDED: Frame = Frame::Integer(2);

/// What a deletion does about the groups that have not acknowledged an entry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum References {
    /// KEEPREF: it stays pending.
    #[default]
    Keep,
    /// DELREF: it leaves their PELs.
    Delete,
    /// ACKED: it is not deleted.
    Respect,
}

impl References {
    pub(super) fn named(word: &[u8]) -> Option<References> {
        let all = [
            ("KEEPREF", References::Keep),
            ("DELREF", References::Delete),
            ("ACKED", References::Respect),
        ];
        all.into_iter().find_map(|(name, policy)| is(word, name).then_some(policy))
    }

    /// Removes up to `count` of the first `candidates` entries, and returns their number.
    pub(super) fn trim(
        self,
        stream: &mut Stream<'_, '_, '_>,
        count: u64,
        candidates: u64,
    ) -> Result<u64> {
        let groups = if self == References::Keep || count == 0 {
            Vec::new()
        } else {
            stream.groups().all()?
        };
        if self != References::Respect {
            for group in &groups {
                let ids = stream.summary.first_id..=stream.id_at(count - 1)?.unwrap_or_default();
                for pending in stream.groups().select(&group.pel(), ids, u64::MAX, |_| true)? {
                    if stream.contains(pending.id)? {
                        stream.groups().release(group, &pending)?;
                    }
                }
            }
            return stream.remove(0..count).map(|()| count);
        }
        let read_by_all = groups.iter().map(|group| group.last_delivered).min().unwrap_or(Id::MAX);
        let mut left = candidates.min(stream.positions(Id::MIN..=read_by_all)?.end);
        let mut kept = 0;
        let mut removed = 0;
        // The next pending ids of each group, read ahead.
        let mut ahead = vec![VecDeque::new(); groups.len()];
        // Each round removes a run of acknowledged entries, or keeps one that is pending.
        while removed < count
            && left > 0
            && let Some(first) = stream.id_at(kept)?
        {
            let mut run = left.min(count - removed);
            for (group, ids) in groups.iter().zip(&mut ahead) {
                ids.drain(..ids.partition_point(|id| *id < first));
                if ids.is_empty() {
                    let pending = stream.groups().select(
                        &group.pel(),
                        first..=Id::MAX,
                        READ_AHEAD,
                        |_| true,
                    )?;
                    ids.extend(pending.iter().map(|pending| pending.id));
                }
                match ids.front() {
                    Some(id) if *id == first => run = 0,
                    Some(id) if run > 0 => {
                        let later = stream.positions(*id..=Id::MAX)?;
                        run = run.min(stream.summary.len - (later.end - later.start) - kept);
                    }
                    _ => {}
                }
            }
            stream.remove(kept..kept + run)?;
            removed += run;
            kept += u64::from(run == 0);
            left -= run.max(1);
        }
        Ok(removed)
    }

    /// Deletes one entry, and returns the reply about it.
    fn delete(self, stream: &mut Stream<'_, '_, '_>, groups: &[Group], id: Id) -> Result<Frame> {
        for group in groups.iter().filter(|_| self != References::Keep) {
            let pending = stream.groups().pending(group, id)?;
            if self == References::Respect && (pending.is_some() || id > group.last_delivered) {
                return Ok(STILL_NEEDED);
            }
            if let Some(pending) = pending {
                stream.groups().release(group, &pending)?;
            }
        }
        if !stream.delete(id)? {
            return Ok(NOT_FOUND);
        }
        stream.announce(NotifyEvent::XDel);
        Ok(DELETED)
    }
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS count id…`
pub(super) fn xdelex(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let stream = Stream::open(db, args.at(1))?;
    let (references, ids) = parse(args.rest(2))?;
    let Some(mut stream) = stream else { return Ok(Frame::Array(vec![NOT_FOUND; ids.len()])) };
    let groups = stream.groups().all()?;
    let replies =
        Id::parse_all(ids)?.into_iter().map(|id| references.delete(&mut stream, &groups, id));
    let replies = replies.collect::<Result<_>>()?;
    stream.save().map(|()| Frame::Array(replies))
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id…`
pub(super) fn xackdel(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let opened = Stream::open_group(db, args.at(1), args.at(2))?;
    let (references, ids) = parse(args.rest(3))?;
    let Some((mut stream, group)) = opened else {
        return Ok(Frame::Array(vec![NOT_FOUND; ids.len()]));
    };
    let groups = stream.groups().all()?;
    let mut replies = Vec::new();
    for id in Id::parse_all(ids)? {
        let Some(pending) = stream.groups().pending(&group, id)? else {
            replies.push(NOT_FOUND);
            continue;
        };
        stream.groups().release(&group, &pending)?;
        let reply = references.delete(&mut stream, &groups, id)?;
        replies.push(if reply == NOT_FOUND { DELETED } else { reply });
    }
    stream.save().map(|()| Frame::Array(replies))
}

fn parse(mut words: &[Bytes]) -> Result<(References, &[Bytes])> {
    let mut references = None;
    let mut ids = None;
    while let Some(word) = words.split_off_first() {
        if let Some(named) = References::named(word).filter(|_| references.is_none()) {
            references = Some(named);
            continue;
        }
        let Some(count) = words.split_off_first().filter(|_| is(word, "IDS")) else {
            return syntax();
        };
        ids = words
            .split_off(..at_least(count, 1, "Number of IDs must be a positive integer")? as usize);
        if ids.is_none() {
            return fail("The `numids` parameter must match the number of arguments");
        }
    }
    ids.map_or_else(syntax, |ids| Ok((references.unwrap_or_default(), ids)))
}
