//! Checkpoints, which are written in one step with the commands that they count.
//!
//! A step covers one *lane*: an unsharded keyspace, or one slot of a sharded one. So each lane has a key
//! for its checkpoint, and a batch of the stream is a chain of scripts per lane.

use std::fmt;
use std::sync::LazyLock;

use kvorum_core::{SLOTS, Slot};
use redis::Cmd;

use super::claims::MARKER;
use super::commands::Words;
use super::stream::Position;
use crate::error::{Error, Result};
use crate::link::{Reply, command};

/// Takes the old checkpoint, the new one, and the commands, each after its number of words. It is harmless
/// if it is repeated or late. A failure replaces the checkpoint, so it is noticed even if the reply is lost.
/// That includes an error of the script itself between two commands.
const SCRIPT: &str = "\
local stored = redis.call('GET', KEYS[1]) or ''
if stored ~= ARGV[1] then return stored end
local at, new = 3, ARGV[2]
if ARGV[3] and ARGV[4 + ARGV[3]] then redis.call('SET', KEYS[1], 'failed ' .. ARGV[4]:upper() .. ' or a later one: its script was cut short') end
while ARGV[at] do
  local last = at + ARGV[at]
  local reply = redis.pcall(unpack(ARGV, at + 1, last))
  if type(reply) == 'table' and reply.err then
    new = 'failed ' .. ARGV[at + 1]:upper() .. ' ' .. (ARGV[at + 2] or ''):sub(1, 200) .. ': ' .. reply.err
    break
  end
  at = last + 1
end
redis.call('SET', KEYS[1], new)
return new";

/// The first word of a checkpoint, which names its format.
const FORMAT: &str = "1";

/// For each slot, the least number that lies in it as a hash tag.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![u32::MAX; SLOTS.into()];
    // These numbers reach every slot.
    for tag in (0..200_000_u32).rev() {
        if let Some(least) = tags.get_mut(usize::from(Slot::of(tag.to_string().as_bytes()).get())) {
            *least = tag;
        }
    }
    tags
});

/// A lane within its keyspace, by the hash tag of its checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane(u32);

impl Lane {
    /// The one that every keyspace has.
    pub(super) const HOME: Lane = Lane(0);

    pub(super) fn of(key: &[u8], is_sharded: bool) -> Lane {
        let tag = is_sharded.then(|| TAGS.get(usize::from(Slot::of(key).get()))).flatten();
        tag.map_or(Lane::HOME, |tag| Lane(*tag))
    }

    pub(super) fn all(is_sharded: bool) -> Vec<Lane> {
        if is_sharded { TAGS.iter().copied().map(Lane).collect() } else { vec![Lane::HOME] }
    }

    /// The key of its checkpoint in the stream of one master.
    pub(super) fn key(self, first_slot: u16) -> String {
        format!("{MARKER}:{{{}}}:{first_slot}", self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Every lane has applied the commands before this.
    pub resume: Position,
    /// The database that is selected there.
    pub database: u32,
    /// This lane has applied those before this offset.
    pub applied: u64,
}

impl Checkpoint {
    /// `None` for a failure.
    pub(super) fn parse(text: &[u8]) -> Option<Checkpoint> {
        let words = Vec::from_iter(str::from_utf8(text).ok()?.split(' '));
        let [FORMAT, id, offset, database, applied] = *words else { return None };
        Some(Checkpoint {
            resume: Position { id: id.to_owned(), offset: offset.parse().ok()? },
            database: database.parse().ok()?,
            applied: applied.parse().ok()?,
        })
    }

    /// The script that applies commands, and replaces the checkpoint `old` by this one.
    pub(super) fn step(&self, key: &str, old: Option<&Checkpoint>, commands: &[Words]) -> Cmd {
        let mut eval = command(&[b"EVAL", SCRIPT.as_bytes(), b"1", key.as_bytes()]);
        eval.arg(old.map(Checkpoint::to_string).unwrap_or_default()).arg(self.to_string());
        for words in commands {
            eval.arg(words.len());
            for word in words {
                eval.arg(word.as_ref());
            }
        }
        eval
    }

    /// Checks the reply of that script.
    pub(super) fn confirm(&self, reply: Reply) -> Result<()> {
        let stored = reply.bytes()?;
        match stored.strip_prefix(b"failed ") {
            Some(why) => Err(Error::Inapplicable(String::from_utf8_lossy(why).into_owned())),
            None if Checkpoint::parse(&stored).as_ref() == Some(self) => Ok(()),
            None => Err(Error::Conflict),
        }
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Checkpoint { resume: Position { id, offset }, database, applied } = self;
        write!(f, "{FORMAT} {id} {offset} {database} {applied}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_a_lane_whose_key_lies_in_it() {
        let lanes = Lane::all(true);
        assert!(lanes.contains(&Lane::HOME));
        for (slot, lane) in (0..SLOTS).zip(lanes) {
            assert_eq!(Slot::of(lane.key(5461).as_bytes()).get(), slot);
        }
    }

    #[test]
    fn fixture_keeps_its_meaning() {
        let resume = Position { id: "ab12".into(), offset: 70 };
        let checkpoint = Checkpoint { resume, database: 3, applied: 99 };
        assert_eq!(checkpoint.to_string(), "1 ab12 70 3 99");
        assert_eq!(Checkpoint::parse(b"1 ab12 70 3 99"), Some(checkpoint));
        assert_eq!(Checkpoint::parse(b"2 ab12 70 3 99"), None);
    }
}
