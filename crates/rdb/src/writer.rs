//! Writes RDB files from DUMP payloads, and rewrites payloads for servers that lack their format.

use std::io::{self, Write};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::item::{Element, Kind};
use crate::output::Output;
use crate::payload::{self, PayloadError, REDIS_7_0, REDIS_7_4, decode_value, encode_value};
use crate::reader::{END, EXPIRY_MS, FUNCTION, SELECT_DB};

const VALKEY_9: u16 = 80;
/// Valkey's type of a hash in which each value is followed by its expiry.
const VALKEY_HASH: u8 = 22;
/// The RDB version and the checksum.
const FOOTER_BYTES: usize = 10;

/// The servers that must be able to load the data. They disagree on the expiry of hash fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// Redis from 7.0 on, and every Valkey. Fields have no expiry.
    #[default]
    Any,
    /// Redis from 7.4 on.
    Redis7_4,
    /// Valkey from 9.0 on.
    Valkey9,
}

/// What a target has no place for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The fields of a hash no longer expire.
    FieldExpiries,
    /// A stream lacks the state of `XADD IDMP`.
    IdmpState,
}

/// A payload that a target takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The argument of RESTORE.
    pub payload: Bytes,
    /// What it lacks.
    pub loss: Option<Loss>,
}

impl Target {
    /// Rewrites a payload of kvorum's DUMP if it is too new.
    ///
    /// # Errors
    /// [`PayloadError`] if it is damaged.
    pub fn convert(self, payload: Bytes) -> Result<Converted, PayloadError> {
        let body_len = payload::open(&payload)?.0.len();
        let version = payload.get(body_len..).and_then(<[u8]>::first_chunk).copied();
        let newest = if self == Target::Redis7_4 { REDIS_7_4 } else { REDIS_7_0 };
        if version.is_some_and(|version| u16::from_le_bytes(version) <= newest) {
            return Ok(Converted { payload, loss: None });
        }
        let (kind, mut elements) = decode_value(&payload, usize::MAX, &mut |_| true)?;
        let loss = match kind {
            Kind::Hash if self == Target::Valkey9 => {
                return Ok(Converted { payload: valkey_hash(&elements), loss: None });
            }
            Kind::Hash => {
                for element in &mut elements {
                    if let Element::Field { expires_at_ms, .. } = element {
                        *expires_at_ms = None;
                    }
                }
                Some(Loss::FieldExpiries)
            }
            _ => {
                let before = elements.len();
                elements.retain(|element| {
                    !matches!(element, Element::IdmpLimits(_) | Element::IdmpMessage { .. })
                });
                let loss = (elements.len() < before).then_some(Loss::IdmpState);
                elements = with_owners(elements);
                loss
            }
        };
        let payload = encode_value(&kind, &elements, &mut |_| true).ok_or(PayloadError::Format)?;
        Ok(Converted { payload, loss })
    }
}

fn valkey_hash(fields: &[Element]) -> Bytes {
    let mut out = Output(vec![VALKEY_HASH]);
    out.count(fields.len());
    for field in fields {
        if let Element::Field { name, value, expires_at_ms } = field {
            out.string(name);
            out.string(value);
            out.raw(&expires_at_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
    payload::close(out, VALKEY_9)
}

/// Gives the entries that `XNACK` has released to the consumer with the empty name, as `XPENDING` shows them.
fn with_owners(stream: Vec<Element>) -> Vec<Element> {
    let mut owned = Vec::with_capacity(stream.len());
    // Where the pending entries of that consumer go in the current group.
    let mut place = None;
    for mut element in stream {
        match &mut element {
            Element::Group { .. } => place = None,
            Element::Consumer { name, .. } if name.is_empty() => place = Some(owned.len() + 1),
            Element::Pending { consumer: consumer @ None, delivered_at_ms, .. } => {
                *consumer = Some(Bytes::new());
                let at = *place.get_or_insert_with(|| {
                    let name = Bytes::new();
                    let seen_at_ms = *delivered_at_ms;
                    owned.push(Element::Consumer { name, seen_at_ms, active_at_ms: None });
                    owned.len()
                });
                owned.insert(at, element);
                place = Some(at + 1);
                continue;
            }
            _ => {}
        }
        owned.push(element);
    }
    owned
}

/// Writes an RDB file.
pub struct Writer<W> {
    out: W,
    digest: Digest,
    database: Option<u32>,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// Those of `out`, as for all methods.
    pub fn new(out: W, target: Target) -> io::Result<Writer<W>> {
        let header = match target {
            Target::Any => format!("REDIS{REDIS_7_0:04}"),
            Target::Redis7_4 => format!("REDIS{REDIS_7_4:04}"),
            Target::Valkey9 => format!("VALKEY{VALKEY_9:03}"),
        };
        let mut writer =
            Writer { out, digest: Digest::new(CrcAlgorithm::Crc64Redis), database: None };
        writer.write(header.as_bytes())?;
        Ok(writer)
    }

    /// Adds the source of a function library.
    ///
    /// # Errors
    /// See [`Writer::new`].
    pub fn library(&mut self, source: &[u8]) -> io::Result<()> {
        let mut record = Output(vec![FUNCTION]);
        record.string(source);
        self.write(&record.0)
    }

    /// Adds a key that the file lacks, with a payload that was [converted](Target::convert).
    ///
    /// # Errors
    /// See [`Writer::new`].
    pub fn key(
        &mut self,
        database: u32,
        key: &[u8],
        expires_at_ms: Option<u64>,
        payload: &[u8],
    ) -> io::Result<()> {
        let body = payload.split_last_chunk::<FOOTER_BYTES>().map(|(body, _)| body);
        let (value_type, value) =
            body.and_then(<[u8]>::split_first).ok_or(io::ErrorKind::InvalidData)?;
        let mut head = Output::default();
        if self.database.replace(database) != Some(database) {
            head.raw(&[SELECT_DB]);
            head.number(database.into());
        }
        if let Some(ms) = expires_at_ms {
            head.raw(&[EXPIRY_MS]);
            head.raw(&ms.to_le_bytes());
        }
        head.raw(&[*value_type]);
        head.string(key);
        self.write(&head.0)?;
        self.write(value)
    }

    /// Ends the file with its checksum.
    ///
    /// # Errors
    /// See [`Writer::new`].
    pub fn finish(mut self) -> io::Result<()> {
        self.write(&[END])?;
        self.out.write_all(&self.digest.finalize().to_le_bytes())?;
        self.out.flush()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.out.write_all(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::{IdmpLimits, Item, StreamId};
    use crate::reader::Reader;

    /// The elements that a server finds in a file with this one value, and the loss.
    fn through_file(
        target: Target,
        kind: &Kind,
        value: &[Element],
    ) -> (Vec<Element>, Option<Loss>) {
        let Converted { payload, loss } =
            target.convert(encode_value(kind, value, &mut |_| true).unwrap()).unwrap();
        assert!(target != Target::Any || payload[payload.len() - FOOTER_BYTES] == 10);
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file, target).unwrap();
        writer.key(3, b"k", Some(7), &payload).unwrap();
        writer.finish().unwrap();
        let mut reader = Reader::new(file.as_slice(), 1 << 20).unwrap();
        let Some(Item::Key(key)) = reader.next_item().unwrap() else { panic!("no key") };
        assert_eq!((key.db, &*key.name, key.expires_at_ms), (3, &b"k"[..], Some(7)));
        let elements = Vec::from_iter(std::iter::from_fn(|| reader.next_element().unwrap()));
        assert_eq!(reader.next_item().unwrap(), None);
        (elements, loss)
    }

    #[test]
    fn field_expiries_stay_where_the_target_has_them() {
        let field = |name: &'static str, expires_at_ms| Element::Field {
            name: name.into(),
            value: "v".into(),
            expires_at_ms,
        };
        let hash = vec![field("a", Some(99)), field("b", None)];
        for target in [Target::Redis7_4, Target::Valkey9] {
            assert_eq!(through_file(target, &Kind::Hash, &hash), (hash.clone(), None));
        }
        let plain = vec![field("a", None), field("b", None)];
        assert_eq!(
            through_file(Target::Any, &Kind::Hash, &hash),
            (plain, Some(Loss::FieldExpiries))
        );
    }

    #[test]
    fn released_entries_stay_pending_in_the_old_format() {
        let id = StreamId { ms: 1, seq: 0 };
        let pending =
            |consumer| Element::Pending { id, consumer, delivered_at_ms: 5, deliveries: 1 };
        let stream = [
            Element::Counters { last_id: id, entries_added: 1, max_deleted_id: id },
            Element::Group { name: "g".into(), last_delivered_id: id, entries_read: None },
            pending(None),
            Element::IdmpLimits(IdmpLimits { seconds: 1, messages: 1 }),
        ];
        let (elements, loss) = through_file(Target::Any, &Kind::Stream, &stream);
        assert_eq!(
            (elements.last(), loss),
            (Some(&pending(Some(Bytes::new()))), Some(Loss::IdmpState))
        );
    }
}
