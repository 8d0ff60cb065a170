//! A stream as the elements of a DUMP payload.

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};
use kvorum_rdb::Element;

use super::groups::{Pending, UNOWNED};
use super::id::Id;
use super::producers;
use super::store::Stream;
use crate::db::Db;
use crate::error::Result;
use crate::redis::dump::malformed;

pub(in crate::redis) fn export(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Vec<Element>> {
    let mut elements = Vec::new();
    let Some(mut stream) = Stream::open(db, key)? else { return Ok(elements) };
    for entry in stream.oldest(Id::ALL, u64::MAX)? {
        let fields = entry.fields.as_chunks().0.iter().filter_map(|pair| match pair {
            [Frame::Bulk(name), Frame::Bulk(value)] => Some((name.clone(), value.clone())),
            _ => None,
        });
        elements.push(Element::Entry { id: entry.id.into(), fields: fields.collect() });
    }
    elements.push(Element::Counters {
        last_id: stream.summary.last_id.into(),
        entries_added: stream.summary.entries_added,
        max_deleted_id: stream.summary.max_deleted_id.into(),
    });
    let mut groups = stream.groups();
    for group in groups.all()? {
        elements.push(Element::Group {
            name: group.name.clone(),
            last_delivered_id: group.last_delivered.into(),
            entries_read: group.entries_read,
        });
        for consumer in groups.consumers(&group)?.iter().map(Some).chain([None]) {
            elements.extend(consumer.map(|one| Element::Consumer {
                name: one.name.clone(),
                seen_at_ms: one.seen_ms,
                active_at_ms: one.active_ms,
            }));
            let pel = group.pel_of(consumer.map_or(UNOWNED, |one| one.number));
            for pending in groups.select(&pel, Id::ALL, u64::MAX, |_| true)? {
                elements.push(Element::Pending {
                    id: pending.id.into(),
                    consumer: consumer.map(|one| one.name.clone()),
                    delivered_at_ms: pending.delivered_ms,
                    deliveries: pending.deliveries,
                });
            }
        }
    }
    elements.extend(producers::export(&mut stream)?);
    Ok(elements)
}

/// Replaces a key with a stream. The decoder has checked the order of entries, and their owners.
pub(in crate::redis) fn import(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    elements: Vec<Element>,
    lacks_counters: bool,
) -> Result<()> {
    let collection = db.create(key, ValueType::STREAM)?;
    let mut stream = Stream::new(db, collection)?;
    stream.is_imported = true;
    let mut group = None;
    let mut owner = UNOWNED;
    for element in elements {
        match (element, &group) {
            (Element::Entry { id, fields }, _) if !fields.is_empty() && Id::from(id) != Id::MIN => {
                let words: Vec<_> = fields.into_iter().flat_map(<[Bytes; 2]>::from).collect();
                stream.append(id.into(), &words)?;
            }
            (Element::Counters { last_id, entries_added, max_deleted_id }, _)
                if Id::from(last_id) >= stream.summary.last_id
                    && entries_added >= stream.summary.len =>
            {
                stream.summary.last_id = last_id.into();
                stream.summary.entries_added = entries_added;
                stream.summary.max_deleted_id = max_deleted_id.into();
            }
            (Element::Group { name, last_delivered_id, entries_read }, _)
                if stream.groups().group(&name)?.is_none() =>
            {
                let last_delivered = last_delivered_id.into();
                let entries_read = if lacks_counters {
                    stream.summary.added_until(last_delivered)
                } else {
                    entries_read
                };
                stream.groups().create(name.clone(), last_delivered, entries_read)?;
                group = stream.groups().group(&name)?;
            }
            (Element::Consumer { name, seen_at_ms, active_at_ms }, Some(group))
                if stream.groups().consumer(group, &name)?.is_none() =>
            {
                owner = stream.create_consumer(group, &name, seen_at_ms, active_at_ms)?;
            }
            (Element::Pending { id, consumer, delivered_at_ms, deliveries }, Some(group)) => {
                if consumer.is_none() {
                    stream.enable_auxiliary();
                    owner = UNOWNED;
                }
                stream.groups().assign(
                    group,
                    &Pending { id: id.into(), owner, delivered_ms: delivered_at_ms, deliveries },
                )?;
            }
            (Element::IdmpLimits(limits), _) => producers::import_limits(&mut stream, limits)?,
            (Element::IdmpMessage { producer, message, id }, _) => {
                producers::import_message(&mut stream, &producer, message, id.into())?;
            }
            _ => return malformed(),
        }
    }
    stream.save()
}
