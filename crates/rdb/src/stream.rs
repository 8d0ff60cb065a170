//! The sections of a stream: its nodes of entries, its counters, its consumer groups, and its producers.
//!
//! Each version of the format adds to the last: 2 has more counters, 3 a consumer's active time,
//! 4 the state of idempotent producers, and 5 pending entries without a consumer.

mod group;
mod node;
mod producers;

use std::io::Read;

use self::group::Group;
use self::node::Node;
use self::producers::Producers;
use crate::error::Error;
use crate::input::Input;
use crate::item::{Element, IdmpLimits, StreamId};
use crate::packed::{Format, Packed};

/// The unread part of a stream.
#[derive(Debug)]
pub(crate) struct Stream {
    version: u8,
    section: Section,
}

#[derive(Debug)]
enum Section {
    Entries { nodes_left: u64, node: Option<Node>, previous: Option<StreamId> },
    Groups { groups_left: u64, group: Option<Group> },
    Producers(Producers),
    Finished,
}

impl Stream {
    pub(crate) fn open(input: &mut Input<impl Read>, version: u8) -> Result<Stream, Error> {
        let section = Section::Entries { nodes_left: input.number()?, node: None, previous: None };
        Ok(Stream { version, section })
    }

    pub(crate) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        loop {
            match &mut self.section {
                Section::Entries { nodes_left, node, previous } => {
                    if let Some(node) = node
                        && let Some(entry) = node.next(previous, input.limit())?
                    {
                        return Ok(Some(entry));
                    }
                    *node = None;
                    if *nodes_left == 0 {
                        let counters = read_counters(input, self.version)?;
                        self.section =
                            Section::Groups { groups_left: input.number()?, group: None };
                        return Ok(Some(counters));
                    }
                    *nodes_left -= 1;
                    let base = read_node_id(input)?;
                    let offset = input.offset();
                    let packed = match input.string()? {
                        Ok(bytes) => Packed::new(Format::Listpack, bytes, offset)?,
                        Err(oversized) => return Ok(Some(oversized.into())),
                    };
                    *node = Some(Node::open(base, packed)?);
                }
                Section::Groups { groups_left, group } => {
                    if let Some(group) = group
                        && let Some(element) = group.next(input)?
                    {
                        return Ok(Some(element));
                    }
                    if *groups_left > 0 {
                        *groups_left -= 1;
                        *group = Some(Group::new(self.version));
                        return read_group(input, self.version).map(Some);
                    }
                    if self.version < 4 {
                        self.section = Section::Finished;
                        return Ok(None);
                    }
                    let limits = IdmpLimits { seconds: input.number()?, messages: input.number()? };
                    self.section = Section::Producers(Producers::open(input)?);
                    if limits != IdmpLimits::DEFAULT {
                        return Ok(Some(Element::IdmpLimits(limits)));
                    }
                }
                Section::Producers(producers) => {
                    if let Some(message) = producers.next(input)? {
                        return Ok(Some(message));
                    }
                    // The statistics of additions and of duplicates.
                    input.skip_numbers(2)?;
                    self.section = Section::Finished;
                }
                Section::Finished => return Ok(None),
            }
        }
    }
}

fn read_counters(input: &mut Input<impl Read>, version: u8) -> Result<Element, Error> {
    let length = input.number()?;
    let last_id = read_id(input)?;
    if version < 2 {
        let max_deleted_id = StreamId::default();
        return Ok(Element::Counters { last_id, entries_added: length, max_deleted_id });
    }
    let _first_id = read_id(input)?;
    let max_deleted_id = read_id(input)?;
    Ok(Element::Counters { last_id, entries_added: input.number()?, max_deleted_id })
}

fn read_group(input: &mut Input<impl Read>, version: u8) -> Result<Element, Error> {
    let name = input.name()?;
    let last_delivered_id = read_id(input)?;
    // The server writes -1 if it does not know.
    let entries_read = if version < 2 { u64::MAX } else { input.number()? };
    let entries_read = (entries_read != u64::MAX).then_some(entries_read);
    Ok(Element::Group { name, last_delivered_id, entries_read })
}

fn read_id(input: &mut Input<impl Read>) -> Result<StreamId, Error> {
    Ok(StreamId { ms: input.number()?, seq: input.number()? })
}

fn read_node_id(input: &mut Input<impl Read>) -> Result<StreamId, Error> {
    let offset = input.offset();
    let raw = input.string()?.ok().and_then(|raw| <[u8; 16]>::try_from(&*raw).ok());
    raw.map(StreamId::from_be_bytes).ok_or(Error::damaged(offset, "invalid id of a stream node"))
}
