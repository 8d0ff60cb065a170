//! The records of a file, from its header to its checksum.

use std::io::Read;

use crate::error::{Error, ErrorKind};
use crate::header::{Dialect, Header};
use crate::input::Input;
use crate::item::{Element, Item, Key};
use crate::opaque;
use crate::value::{Encoding, HASH_TEMPLATE, Value};

/// Redis Enterprise adds these two to a key.
const ENTERPRISE_LRU: u8 = 107;
const ENTERPRISE_SLOT: u8 = 121;
/// Exempts the next key from eviction.
const NO_EVICTION: u8 = 241;
const TEMPLATE: u8 = 242;
/// Redis's key metadata, and Valkey's record of a slot migration.
const KEY_METADATA_OR_SLOT_IMPORT: u8 = 243;
const SLOT_INFO: u8 = 244;
pub(crate) const FUNCTION: u8 = 245;
const PRERELEASE_FUNCTION: u8 = 246;
const MODULE_AUX: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const AUX: u8 = 250;
const RESIZE_DB: u8 = 251;
pub(crate) const EXPIRY_MS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
pub(crate) const SELECT_DB: u8 = 254;
pub(crate) const END: u8 = 255;

/// Reads an RDB file in one pass.
///
/// The checksum comes last, so what was returned is known to be intact only when
/// [`Reader::next_item`] returns `None`. After an error the reader must be dropped.
pub struct Reader<R> {
    input: Input<R>,
    header: Header,
    db: u64,
    /// Of the next key, which they precede.
    expires_at_ms: Option<u64>,
    metadata_left: u64,
    value: Value,
    finished: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header. `input` needs no buffer.
    ///
    /// A string or container of more than `limit_bytes` is skipped and reported as
    /// [`Element::Oversized`]. So are a stream entry at 64 bytes per field, and a group's pending
    /// entries at 40 bytes each.
    ///
    /// # Errors
    /// If the input is not an RDB file of a known version.
    pub fn new(input: R, limit_bytes: usize) -> Result<Reader<R>, Error> {
        let mut input = Input::new(input, limit_bytes);
        Ok(Reader {
            header: Header::read(&mut input)?,
            input,
            db: 0,
            expires_at_ms: None,
            metadata_left: 0,
            value: Value::Finished,
            finished: false,
        })
    }

    /// The next item, or `None` at the end of an intact file. What is left of the previous key's
    /// value is decoded and dropped, so calling only this method validates the whole file.
    ///
    /// # Errors
    /// If the input fails, is damaged, or has a record that cannot be skipped.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        while self.next_element()?.is_some() {}
        while !self.finished {
            if let Some(item) = self.read_record()? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// The next element of the last key's value, or `None` at its end.
    ///
    /// # Errors
    /// If the input fails or is damaged.
    pub fn next_element(&mut self) -> Result<Option<Element>, Error> {
        self.value.next(&mut self.input)
    }

    /// How many bytes of the input have been decoded.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    fn read_record(&mut self) -> Result<Option<Item>, Error> {
        let input = &mut self.input;
        if self.metadata_left > 0 {
            self.metadata_left -= 1;
            return Ok(Some(Item::ModuleData { module: opaque::skip_key_metadata(input)? }));
        }
        let offset = input.offset();
        let unsupported = |what| Err(ErrorKind::Unsupported(what).at(offset));
        match input.byte()? {
            KEY_METADATA_OR_SLOT_IMPORT => match self.header.dialect {
                Dialect::Redis => self.metadata_left = input.number()?,
                // Such a file has an incomplete copy of keys that belong to another node.
                Dialect::Valkey => return unsupported("a file saved during a slot migration"),
            },
            TEMPLATE if self.header.dialect == Dialect::Redis => return unsupported(HASH_TEMPLATE),
            NO_EVICTION if self.header.dialect == Dialect::Redis => {}
            SLOT_INFO => input.skip_numbers(3)?,
            FUNCTION => {
                let code = input.name()?;
                return Ok(Some(Item::Library { name: library_name(&code), code }));
            }
            PRERELEASE_FUNCTION => return unsupported("a function of a Redis 7.0 prerelease"),
            MODULE_AUX => {
                return Ok(Some(Item::ModuleData { module: opaque::skip_module(input)? }));
            }
            IDLE_TIME | ENTERPRISE_LRU | ENTERPRISE_SLOT => input.skip_numbers(1)?,
            FREQUENCY => input.skip(1)?,
            AUX => input.skip_string().and_then(|()| input.skip_string())?,
            RESIZE_DB => input.skip_numbers(2)?,
            EXPIRY_MS => self.expires_at_ms = input.expiry()?,
            EXPIRY_SECONDS => {
                let seconds = i32::from_le_bytes(input.array()?).max(0).unsigned_abs();
                self.expires_at_ms = Some(u64::from(seconds) * 1000);
            }
            SELECT_DB => self.db = input.number()?,
            END => self.finish()?,
            type_byte => {
                let encoding =
                    Encoding::of(type_byte, self.header.dialect).map_err(|kind| kind.at(offset))?;
                let name = input.name()?;
                let (kind, value) = Value::open(input, encoding)?;
                self.value = value;
                let expires_at_ms = self.expires_at_ms.take();
                return Ok(Some(Item::Key(Key { db: self.db, name, expires_at_ms, kind })));
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<(), Error> {
        if self.header.has_checksum() {
            let offset = self.input.offset();
            let computed = self.input.checksum();
            let stored = u64::from_le_bytes(self.input.array()?);
            // A server with `rdbchecksum no` writes zero.
            if stored != 0 && stored != computed {
                return Err(ErrorKind::Checksum { stored, computed }.at(offset));
            }
        }
        // The commands that follow the snapshot in an append-only file must not be lost silently.
        // But `redis-cli --rdb -` leaves the 40 hexadecimal digits that end a replication transfer.
        let offset = self.input.offset();
        while !self.input.is_at_end()? {
            if !self.input.byte()?.is_ascii_hexdigit() || self.input.offset() > offset + 40 {
                return Err(ErrorKind::TrailingData.at(offset));
            }
        }
        self.finished = true;
        Ok(())
    }
}

/// The code of a library starts with a line like `#!lua name=mylib`.
fn library_name(code: &[u8]) -> String {
    let line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let name = line.split(u8::is_ascii_whitespace).find_map(|word| {
        let (option, name) = word.split_at_checked(5)?;
        option.eq_ignore_ascii_case(b"name=").then_some(name)
    });
    String::from_utf8_lossy(name.unwrap_or_default()).into_owned()
}
