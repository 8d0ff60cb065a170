//! The comment with which a node marks a users file after copying an online change to it.
//!
//! It lists the fingerprints of the file as written, all of which the cluster has merged already. A node
//! that meets another mark than the last time takes none of them for an edit. A mark makes no value an edit
//! that would be none without it, so an old one cannot undo a revocation.
//! The mark travels with the file, so it also works where nodes cannot tell that they share one.
//!
//! ```text
//! PREFIX fingerprints (u64 little-endian, base64) SPACE cluster id (hex) SPACE metadata version [" early"] "."
//! ```

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use crate::entries::Fingerprint;

const PREFIX: &str = "# kvorum copied an online change to this file; keep this line: ";
const EARLY: &str = " early";

/// The mark of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopyMark {
    /// The cluster that has merged the contents. In any other, the mark means nothing.
    pub cluster_id: u128,
    /// The metadata version that the change replaced, which tells equal contents apart.
    pub version: u64,
    pub fingerprints: BTreeSet<Fingerprint>,
    /// Written by a cluster below feature level 5. No stored baseline records such a mark.
    pub is_early: bool,
}

impl CopyMark {
    /// The mark in the text of a file. The final full stop rules out a truncated one.
    pub fn find(text: &str) -> Option<CopyMark> {
        let line = text.lines().find_map(|line| line.strip_prefix(PREFIX))?;
        let (fingerprints, rest) = line.strip_suffix('.')?.split_once(' ')?;
        let early = rest.strip_suffix(EARLY);
        let (cluster_id, version) = early.unwrap_or(rest).split_once(' ')?;
        let bytes = STANDARD_NO_PAD.decode(fingerprints).ok()?;
        let fingerprints = bytes.chunks(8).map(|one| one.try_into().ok().map(u64::from_le_bytes));
        Some(CopyMark {
            cluster_id: u128::from_str_radix(cluster_id, 16).ok()?,
            version: version.parse().ok()?,
            fingerprints: fingerprints.collect::<Option<_>>()?,
            is_early: early.is_some(),
        })
    }

    /// The text of a file without its mark.
    pub fn strip(text: &str) -> String {
        text.split_inclusive('\n').filter(|line| !line.starts_with(PREFIX)).collect()
    }

    /// What a baseline stores of it. Being below 2^32 sets it apart from the fingerprints.
    pub const fn id(&self) -> Fingerprint {
        self.version & 0xffff_ffff
    }
}

impl fmt::Display for CopyMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = Vec::from_iter(self.fingerprints.iter().flat_map(|one| one.to_le_bytes()));
        let fingerprints = STANDARD_NO_PAD.encode(bytes);
        let early = if self.is_early { EARLY } else { "" };
        write!(f, "{PREFIX}{fingerprints} {:x} {}{early}.", self.cluster_id, self.version)
    }
}

/// The id of the last mark that a baseline has seen, if any.
pub(crate) fn seen_in(baseline: &BTreeSet<Fingerprint>) -> impl Iterator<Item = Fingerprint> {
    baseline.range(..=u64::from(u32::MAX)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_stable_and_truncation_is_rejected() {
        let line = "# kvorum copied an online change to this file; keep this line: \
                    AQAAAAAAAAD//////////w 2a 17.";
        let mark = CopyMark {
            cluster_id: 42,
            version: 17,
            fingerprints: [1, u64::MAX].into(),
            is_early: false,
        };
        let early = CopyMark { is_early: true, ..mark.clone() };
        assert_eq!(early.to_string(), line.replace("17.", "17 early."));
        assert_eq!(CopyMark::find(&early.to_string()), Some(early));
        assert_eq!(mark.to_string(), line);
        let text = format!("[users]\r\n{line}\r\n[roles]\r\n");
        assert_eq!(CopyMark::find(&text), Some(mark));
        assert_eq!(CopyMark::strip(&text), "[users]\r\n[roles]\r\n");
        assert!((0..line.len()).all(|end| CopyMark::find(&line[..end]).is_none()));
    }
}
