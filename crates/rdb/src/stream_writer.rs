//! Encodes a stream in the format of Redis 7.0, in that of 8.6 if it has the state of idempotent
//! producers, or in that of 8.8 if a pending entry has no consumer.

use bytes::Bytes;

use crate::item::{Element, IdmpLimits, StreamId};
use crate::output::{Listpack, Output};
use crate::payload::{Progress, REDIS_7_0, REDIS_8_6, REDIS_8_8};

/// A node ends with so many entries, or once they weigh so much.
const NODE_ENTRIES: usize = 100;
const NODE_WEIGHT: usize = 64 << 10;

type Entry<'a> = (StreamId, &'a [(Bytes, Bytes)]);

/// Appends the type and the value, and returns the RDB version that has them.
pub(crate) fn write(elements: &[Element], out: &mut Output, progress: Progress<'_>) -> Option<u16> {
    let has_unowned =
        elements.iter().any(|element| matches!(element, Element::Pending { consumer: None, .. }));
    let idmp_start = elements.partition_point(|element| {
        !matches!(element, Element::IdmpLimits(_) | Element::IdmpMessage { .. })
    });
    let (elements, idmp) = elements.split_at(idmp_start);
    let (type_byte, version) = match idmp {
        _ if has_unowned => (27, REDIS_8_8),
        [] => (19, REDIS_7_0),
        _ => (26, REDIS_8_6),
    };
    out.raw(&[type_byte]);
    let mut sections = elements.chunk_by(|_, next| !matches!(next, Element::Group { .. }));
    let Some((Element::Counters { last_id, entries_added, max_deleted_id }, entries)) =
        sections.next()?.split_last()
    else {
        return None;
    };

    let nodes = nodes(entries);
    out.count(nodes.len());
    for node in &nodes {
        let before = out.0.len();
        write_node(node, out)?;
        progress(out.0.len() - before).then_some(())?;
    }
    out.count(entries.len());
    let first_id = nodes.iter().flatten().next().map(|(id, _)| *id).unwrap_or_default();
    for id in [*last_id, first_id, *max_deleted_id] {
        write_id(id, out);
    }
    out.number(*entries_added);

    out.count(sections.clone().count());
    for group in sections {
        write_group(group, version, out)?;
        progress(size_of_val(group)).then_some(())?;
    }
    if version >= REDIS_8_6 {
        write_producers(idmp, out, progress)?;
    }
    Some(version)
}

fn nodes(entries: &[Element]) -> Vec<Vec<Entry<'_>>> {
    let mut nodes: Vec<Vec<Entry<'_>>> = Vec::new();
    let mut weight = 0;
    for element in entries {
        let Element::Entry { id, fields } = element else { continue };
        match nodes.last_mut().filter(|node| node.len() < NODE_ENTRIES && weight < NODE_WEIGHT) {
            Some(node) => node.push((*id, fields)),
            None => {
                nodes.push(vec![(*id, fields)]);
                weight = 0;
            }
        }
        weight += element.weight();
    }
    nodes
}

fn write_node(entries: &[Entry<'_>], out: &mut Output) -> Option<()> {
    const SAME_FIELDS: u64 = 2;
    let (base, shared) = entries.first()?;
    let mut listpack = Listpack::default();
    // The live entries, the deleted ones, and the field names with their terminator.
    listpack.integer(entries.len() as u64);
    listpack.integer(0);
    listpack.integer(shared.len() as u64);
    shared.iter().for_each(|(name, _)| listpack.string(name));
    listpack.integer(0);
    for (id, fields) in entries {
        let count = fields.len() as u64;
        let shares_names =
            fields.iter().map(|field| &field.0).eq(shared.iter().map(|field| &field.0));
        listpack.integer(if shares_names { SAME_FIELDS } else { 0 });
        listpack.integer(id.ms.wrapping_sub(base.ms));
        listpack.integer(id.seq.wrapping_sub(base.seq));
        if !shares_names {
            listpack.integer(count);
        }
        for (name, value) in *fields {
            if !shares_names {
                listpack.string(name);
            }
            listpack.string(value);
        }
        listpack.integer(if shares_names { count + 3 } else { 2 * count + 4 });
    }
    out.string(&base.to_be_bytes());
    out.listpack(&listpack);
    Some(())
}

fn write_group(group: &[Element], version: u16, out: &mut Output) -> Option<()> {
    let [Element::Group { name, last_delivered_id, entries_read }, members @ ..] = group else {
        return None;
    };
    out.string(name);
    write_id(*last_delivered_id, out);
    out.number(entries_read.unwrap_or(u64::MAX));

    let mut deliveries: Vec<_> = members.iter().filter_map(delivery).collect();
    deliveries.sort();
    out.count(deliveries.len());
    for (id, at_ms, count) in deliveries {
        out.raw(&id.to_be_bytes());
        out.raw(&at_ms.to_le_bytes());
        out.number(count);
    }

    let owned = members
        .partition_point(|member| !matches!(member, Element::Pending { consumer: None, .. }));
    let (owned, unowned) = members.split_at(owned);
    let consumers = owned.chunk_by(|_, next| !matches!(next, Element::Consumer { .. }));
    out.count(consumers.clone().count());
    for consumer in consumers {
        let [Element::Consumer { name, seen_at_ms, active_at_ms }, pending @ ..] = consumer else {
            return None;
        };
        out.string(name);
        out.raw(&seen_at_ms.to_le_bytes());
        if version >= REDIS_8_6 {
            out.raw(&active_at_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        write_pending_ids(pending, out);
    }
    if version >= REDIS_8_8 {
        write_pending_ids(unowned, out);
    }
    Some(())
}

fn delivery(element: &Element) -> Option<(StreamId, u64, u64)> {
    let Element::Pending { id, delivered_at_ms, deliveries, .. } = *element else { return None };
    Some((id, delivered_at_ms, deliveries))
}

fn write_pending_ids(pending: &[Element], out: &mut Output) {
    out.count(pending.len());
    pending.iter().filter_map(delivery).for_each(|(id, ..)| out.raw(&id.to_be_bytes()));
}

fn write_producers(idmp: &[Element], out: &mut Output, progress: Progress<'_>) -> Option<()> {
    let (limits, messages) = match idmp {
        [Element::IdmpLimits(limits), messages @ ..] => (*limits, messages),
        messages => (IdmpLimits::DEFAULT, messages),
    };
    out.number(limits.seconds);
    out.number(limits.messages);
    let producers = messages.chunk_by(|one, next| producer_of(one) == producer_of(next));
    out.count(producers.clone().count());
    for own in producers {
        out.string(producer_of(own.first()?)?);
        out.count(own.len());
        for element in own {
            let Element::IdmpMessage { message, id, .. } = element else { return None };
            progress(element.weight()).then_some(())?;
            out.string(message);
            write_id(*id, out);
        }
    }
    // The statistics of additions and of duplicates are not kept, so these are lower bounds.
    out.count(messages.len());
    out.number(0);
    Some(())
}

fn producer_of(element: &Element) -> Option<&Bytes> {
    let Element::IdmpMessage { producer, .. } = element else { return None };
    Some(producer)
}

fn write_id(id: StreamId, out: &mut Output) {
    out.number(id.ms);
    out.number(id.seq);
}
