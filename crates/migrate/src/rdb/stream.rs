//! Reorders a stream: an RDB file has the entries before the groups, and records have them after.

use std::fs::File;
use std::io::{BufReader, Seek};
use std::mem::{replace, take};

use bytes::Bytes;
use kvorum_rdb::{Element, StreamId};

use super::value::{PART_BYTES, size_of_element, unexpected};
use crate::error::{Error, Result, no_room};
use crate::jsonl;
use crate::record::{Blob, Entry, Group, Id, Pairs, Pending, Record, Stream, Value};
use crate::sink::Sink;

/// The parts of one stream that have not been pushed.
pub(super) struct StreamParts<'a> {
    key: &'a Bytes,
    /// The earlier entries of a large stream, as JSON Lines.
    spool: Option<File>,
    /// The latest entries, and the counters.
    last: Stream,
    entry_bytes: usize,
    groups: Vec<Group>,
    group_bytes: usize,
    has_idmp_state: bool,
}

impl<'a> StreamParts<'a> {
    pub(super) fn new(key: &'a Bytes) -> StreamParts<'a> {
        let last = Stream::default();
        StreamParts {
            key,
            spool: None,
            last,
            entry_bytes: 0,
            groups: Vec::new(),
            group_bytes: 0,
            has_idmp_state: false,
        }
    }

    /// Takes the next element of the file. Returns false if the sink has skipped the key.
    pub(super) async fn add(&mut self, element: Element, sink: &mut impl Sink) -> Result<bool> {
        let size = size_of_element(&element);
        match element {
            Element::Entry { id, fields } => {
                let fields = fields.into_iter().map(|(name, value)| (Blob(name), Blob(value)));
                self.last.entries.push(Entry { id: id_of(id), fields: Pairs(fields.collect()) });
                self.entry_bytes += size;
                return self.spool_if_full().map(|()| true);
            }
            Element::Counters { last_id, entries_added, max_deleted_id } => {
                self.last.last_id = Some(id_of(last_id));
                self.last.entries_added = Some(entries_added);
                self.last.max_deleted_id =
                    (max_deleted_id <= last_id).then(|| id_of(max_deleted_id));
            }
            Element::Group { name, last_delivered_id, entries_read } => self.groups.push(Group {
                name: Blob(name),
                last_delivered_id: id_of(last_delivered_id),
                entries_read,
                consumers: Vec::new(),
                pending: Vec::new(),
            }),
            Element::Consumer { name, .. } => self.group()?.consumers.push(Blob(name)),
            Element::Pending { id, consumer, delivered_at_ms, deliveries } => {
                // One that `XNACK` has released gets the empty name, under which `XPENDING` lists it.
                let consumer = Blob(consumer.unwrap_or_default());
                let pending = Pending { id: id_of(id), consumer, delivered_at_ms, deliveries };
                self.group()?.pending.push(pending);
            }
            // An import adds entries with their ids, which `XADD IDMP` does not allow.
            Element::IdmpLimits(_)
            | Element::OversizedIdmpMessage(_)
            | Element::IdmpMessage { .. } => {
                if !replace(&mut self.has_idmp_state, true) {
                    sink.skip_idmp_state(self.key);
                }
                return Ok(true);
            }
            _ => return Err(unexpected()),
        }
        self.group_bytes += size;
        if self.group_bytes < PART_BYTES {
            return Ok(true);
        }
        self.push_groups(sink).await
    }

    /// Pushes all but the last part, which it returns; nothing if the sink skips the key.
    pub(super) async fn finish(mut self, sink: &mut impl Sink) -> Result<Option<Value>> {
        let Some(mut spool) = self.spool.take() else {
            return Ok(Some(value_of(Stream { groups: self.groups, ..self.last })));
        };
        if !self.push_groups(sink).await? {
            return Ok(None);
        }
        spool.rewind()?;
        let mut lines = jsonl::Reader::new(BufReader::new(spool));
        let invalid = |error| match error {
            Error::Line { reason, .. } => Error::Key(reason),
            error => error,
        };
        while let Some(record) = lines.next().map_err(invalid)? {
            if !sink.push(Record::part(self.key, record.value)).await? {
                return Ok(None);
            }
        }
        Ok(Some(value_of(self.last)))
    }

    fn group(&mut self) -> Result<&mut Group> {
        self.groups.last_mut().ok_or_else(unexpected)
    }

    /// The last group stays, without its consumers and pending entries, since more may follow.
    async fn push_groups(&mut self, sink: &mut impl Sink) -> Result<bool> {
        let groups = take(&mut self.groups);
        self.groups.extend(groups.last().map(|last| Group {
            name: last.name.clone(),
            consumers: Vec::new(),
            pending: Vec::new(),
            ..*last
        }));
        self.group_bytes = 0;
        sink.push(Record::part(self.key, value_of(Stream { groups, ..Stream::default() }))).await
    }

    fn spool_if_full(&mut self) -> Result<()> {
        if self.entry_bytes < PART_BYTES {
            return Ok(());
        }
        self.entry_bytes = 0;
        let record = Record::last(self.key, value_of(take(&mut self.last)), None);
        let spool = self.spool.take().map_or_else(tempfile::tempfile, Ok);
        let written = spool.and_then(|mut spool| jsonl::write(&mut spool, &record).map(|()| spool));
        self.spool = Some(written.map_err(no_room)?);
        Ok(())
    }
}

fn value_of(stream: Stream) -> Value {
    Value::Stream(Box::new(stream))
}

fn id_of(id: StreamId) -> Id {
    Id::new(id.ms, id.seq)
}

#[cfg(test)]
mod tests {
    use kvorum_rdb::Reader;

    use super::*;

    /// Counts the reports of dropped state.
    struct Reports(usize);

    impl Sink for Reports {
        async fn push(&mut self, _: Record) -> Result<bool> {
            Ok(true)
        }

        async fn abandon(&mut self) {}

        fn skip(&mut self, _: &[u8], _: &str) {}

        fn skip_idmp_state(&mut self, _: &[u8]) {
            self.0 += 1;
        }

        fn expired(&mut self) {}
    }

    #[tokio::test]
    async fn idmp_state_is_reported_once_even_with_an_oversized_producer() {
        // An empty stream with limits, and one message of a producer whose id has 60 bytes.
        let file = [
            &b"REDIS0013\x1a\x01s"[..],
            &[0; 10],
            &[5, 5, 1, 60],
            &[b'p'; 60],
            b"\x01\x01m",
            &[1; 4],
        ]
        .concat();
        let mut reader = Reader::new(file.as_slice(), 50).unwrap();
        reader.next_item().unwrap();
        let key = Bytes::from_static(b"s");
        let mut parts = StreamParts::new(&key);
        let mut reports = Reports(0);
        while let Some(element) = reader.next_element().unwrap() {
            assert!(parts.add(element, &mut reports).await.unwrap());
        }
        assert_eq!(reports.0, 1);
    }
}
