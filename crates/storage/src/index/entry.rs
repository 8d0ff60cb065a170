//! Index entries: the log address and header of a key's newest record.

use kvorum_core::{Header, Hlc, ValueType, Version, Writer};

use crate::log::Address;
use crate::log::record::{Kind, Layout, RecordRef};

const _: () = assert!(size_of::<Entry>() == 40, "the memory estimate of the index depends on it");

/// The index entry of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    hlc: u64,
    expire_ms: u64,
    writer: u32,
    tag: u32,
    value_len: u32,
    address: Address,
    flags: u8,
    value_type: ValueType,
    /// As a field of its own, it makes an `Option<Entry>` no larger.
    copied: bool,
}

impl Entry {
    const TOMBSTONE: u8 = 1;
    const CORRUPT: u8 = 2;
    const LOST: u8 = 4;
    const HASHED: u8 = 16;
    const STAGED: u8 = 32;
    /// The flags that a checkpoint keeps.
    const KEPT: u8 =
        Entry::TOMBSTONE | Entry::CORRUPT | Entry::LOST | Entry::HASHED | Entry::STAGED;

    pub(crate) const fn new(header: &Header, address: Address) -> Entry {
        Entry {
            hlc: header.version.hlc.0,
            expire_ms: header.expire_ms,
            writer: header.version.writer.0,
            tag: header.tag,
            value_len: header.value_len,
            address,
            flags: Entry::HASHED
                | if header.tombstone { Entry::TOMBSTONE } else { 0 }
                | if header.value_type.is_lost() { Entry::CORRUPT } else { 0 },
            value_type: header.value_type.intact(),
            copied: false,
        }
    }

    /// The entry for a record of another layout than [`Layout::Plain`].
    pub(crate) const fn with_layout(mut self, layout: Layout) -> Entry {
        self.flags &= !(Entry::HASHED | Entry::STAGED);
        self.flags |= match layout {
            Layout::Legacy => 0,
            Layout::Plain => Entry::HASHED,
            Layout::Staged => Entry::HASHED | Entry::STAGED,
        };
        self
    }

    pub(crate) const fn layout(&self) -> Layout {
        match self.flags & (Entry::HASHED | Entry::STAGED) {
            0 => Layout::Legacy,
            Entry::HASHED => Layout::Plain,
            _ => Layout::Staged,
        }
    }

    pub(crate) const fn header(&self) -> Header {
        Header {
            version: self.version(),
            tombstone: self.tombstone(),
            value_type: self.value_type,
            tag: self.tag,
            expire_ms: self.expire_ms,
            value_len: self.value_len,
        }
    }

    pub(crate) const fn version(&self) -> Version {
        Version { hlc: Hlc(self.hlc), writer: Writer(self.writer) }
    }

    pub(crate) const fn address(&self) -> Address {
        self.address
    }

    pub(crate) const fn tombstone(&self) -> bool {
        self.flags & Entry::TOMBSTONE != 0
    }

    /// Something that may be purged some day: a tombstone, or a record that expires.
    pub(crate) const fn purgeable(&self) -> bool {
        self.tombstone() || self.expire_ms != 0
    }

    /// The record fails its checksum or is lost.
    pub(crate) const fn corrupt(&self) -> bool {
        self.flags & Entry::CORRUPT != 0
    }

    /// The address is that of a record that says so, or nowhere.
    pub(crate) const fn lost(&self) -> bool {
        self.flags & Entry::LOST != 0
    }

    /// The record was durable elsewhere before compaction copied it here.
    pub(crate) const fn copied(&self) -> bool {
        self.copied
    }

    pub(crate) const fn mark_corrupt(&mut self) {
        self.flags |= Entry::CORRUPT;
    }

    pub(crate) const fn mark_copied(&mut self) {
        self.copied = true;
    }

    /// The bytes of the record are gone; what is known of it lies at `address`, if anywhere.
    pub(crate) const fn lose(&mut self, address: Address) {
        self.flags |= Entry::CORRUPT | Entry::LOST;
        self.address = address;
    }

    /// Compaction has written `copy` at `address`.
    pub(crate) fn move_to(&mut self, copy: &RecordRef<'_>, address: Address) {
        *self = self.with_layout(copy.layout);
        self.address = address;
        self.flags &= !(Entry::CORRUPT | Entry::LOST);
        if copy.kind == Kind::Lost {
            self.lose(address);
        } else if copy.value_type.is_lost() {
            self.mark_corrupt();
        }
    }

    /// Length of the record at the address, in bytes. A staged batch counts in its own encoding,
    /// which is shorter than its members.
    pub(crate) const fn stored_len(&self, key_len: usize) -> usize {
        self.layout().header_len() + key_len + if self.lost() { 0 } else { self.value_len as usize }
    }

    /// The flags that a checkpoint keeps.
    pub(crate) const fn kept_flags(&self) -> u8 {
        self.flags & Entry::KEPT
    }

    /// An entry with flags read from a checkpoint; nothing if they mean nothing.
    pub(crate) fn with_flags(mut self, flags: u8) -> Option<Entry> {
        self.flags = flags;
        (flags & !Entry::KEPT == 0).then_some(self)
    }
}
