//! The first nine bytes of a file: whose format it has, and which version.

use std::io::Read;
use std::ops::RangeInclusive;

use crate::error::{Error, ErrorKind};
use crate::input::Input;

/// Up to Redis 8.12. Valkey 7 and 8 write version 11.
const REDIS_VERSIONS: RangeInclusive<u16> = 1..=17;
/// Valkey 9.0 to 9.2.
const VALKEY_VERSIONS: RangeInclusive<u16> = 80..=81;

/// Whether a file that starts with these bytes, nine or more, is an RDB file of any version.
pub fn is_rdb(head: &[u8]) -> bool {
    head.first_chunk().and_then(Header::parse).is_some()
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub dialect: Dialect,
    pub version: u16,
}

/// After version 11 the two servers gave the same type numbers different meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// The dialect of a known version. The two servers' ranges do not overlap.
    pub(crate) fn of(version: u16) -> Option<Dialect> {
        if VALKEY_VERSIONS.contains(&version) {
            return Some(Dialect::Valkey);
        }
        REDIS_VERSIONS.contains(&version).then_some(Dialect::Redis)
    }
}

impl Header {
    pub(crate) fn read(input: &mut Input<impl Read>) -> Result<Header, Error> {
        let header = Header::parse(&input.array()?).ok_or(ErrorKind::NotRdb.at(0))?;
        let (server, known) = match header.dialect {
            Dialect::Redis => ("Redis", REDIS_VERSIONS),
            Dialect::Valkey => ("Valkey", VALKEY_VERSIONS),
        };
        if !known.contains(&header.version) {
            let newest = *known.end();
            return Err(ErrorKind::Version { server, version: header.version, newest }.at(0));
        }
        Ok(header)
    }

    pub(crate) fn has_checksum(self) -> bool {
        self.version >= 5
    }

    fn parse(bytes: &[u8; 9]) -> Option<Header> {
        let (dialect, digits) = match bytes.strip_prefix(b"REDIS") {
            Some(digits) => (Dialect::Redis, digits),
            None => (Dialect::Valkey, bytes.strip_prefix(b"VALKEY")?),
        };
        let version = digits.iter().try_fold(0, |version, digit| {
            digit.is_ascii_digit().then(|| version * 10 + u16::from(digit - b'0'))
        })?;
        Some(Header { dialect, version })
    }
}
