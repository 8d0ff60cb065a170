//! The names of backups and of their files.

use crate::Error;
use crate::encryption::random;
use crate::time::format_time;

/// In an id, `9` stands for a digit and `f` for a hexadecimal one.
const ID_PATTERN: &str = "99999999T999999.999Z-ffffffff";

/// A new backup id. Ids sort by time.
pub(crate) fn new_id(time_ms: u64) -> Result<String, Error> {
    let time = format_time(time_ms).replace(['-', ':'], "");
    Ok(format!("{time}-{:08x}", u32::from_le_bytes(random()?)))
}

pub(crate) fn is_id(text: &str) -> bool {
    let matches = |(found, wanted): (u8, u8)| match wanted {
        b'9' => found.is_ascii_digit(),
        b'f' => found.is_ascii_hexdigit(),
        _ => found == wanted,
    };
    text.len() == ID_PATTERN.len() && text.bytes().zip(ID_PATTERN.bytes()).all(matches)
}

/// A file of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Manifest,
    /// A part of the dump.
    Chunk(u64),
    /// A part of the change feed.
    Segment(u64),
}

impl Name {
    pub(crate) fn parse(text: &str) -> Option<Name> {
        let name = match text.split_once('-') {
            None => Name::Manifest,
            Some(("data", number)) => Name::Chunk(number.parse().ok()?),
            Some((_, number)) => Name::Segment(number.parse().ok()?),
        };
        (name.text() == text).then_some(name)
    }

    /// Its path within the location.
    pub(crate) fn path(self, id: &str) -> String {
        format!("{id}/{}", self.text())
    }

    fn text(self) -> String {
        match self {
            Name::Manifest => "manifest".to_owned(),
            Name::Chunk(number) => format!("data-{number:08}"),
            Name::Segment(number) => format!("changes-{number:08}"),
        }
    }
}

/// A name under which a file is written before it is renamed.
pub(crate) fn temporary(path: &str) -> Result<String, Error> {
    Ok(format!("{path}.{:08x}.tmp", u32::from_le_bytes(random()?)))
}

/// Whether a backup writes a file of this name, for good or temporarily.
pub(crate) fn is_ours(text: &str) -> bool {
    let temporary = text.strip_suffix(".tmp").and_then(|rest| rest.split_once('.'));
    Name::parse(temporary.map_or(text, |(name, _)| name)).is_some()
}
