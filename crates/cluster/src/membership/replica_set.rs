//! A subset of one node's replicas, small enough to gossip.

use bytes::{BufMut, BytesMut};
use kvorum_core::codec::{DecodeError, Reader, put_list};

const WORDS: usize = 10;

/// A bitmap over a node's replicas, in the order of [`kvorum_core::Layout::partitions_on`].
///
/// Placement gives a node about 500 replicas at most. Positions beyond the 640 bits wrap, so
/// the set may gain members but never loses one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSet([u64; WORDS]);

impl ReplicaSet {
    /// Whether the replica at `position` is in the set.
    #[must_use]
    pub fn contains(&self, position: usize) -> bool {
        self.0.get(position / 64 % WORDS).is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    /// Writes the words up to the last one that is not zero.
    pub(super) fn put(&self, out: &mut BytesMut) {
        let mut words = self.0.as_slice();
        while let [rest @ .., 0] = words {
            words = rest;
        }
        put_list(out, words, |out, word| out.put_u64_le(*word));
    }

    pub(super) fn take(reader: &mut Reader) -> Result<ReplicaSet, DecodeError> {
        let (words, mut set) = (reader.list(Reader::u64)?, ReplicaSet::default());
        let too_long = DecodeError("a replica set has more than 640 bits");
        set.0.get_mut(..words.len()).ok_or(too_long)?.copy_from_slice(&words);
        Ok(set)
    }
}

impl FromIterator<usize> for ReplicaSet {
    fn from_iter<I: IntoIterator<Item = usize>>(positions: I) -> ReplicaSet {
        let mut set = ReplicaSet::default();
        for position in positions {
            if let Some(word) = set.0.get_mut(position / 64 % WORDS) {
                *word |= 1 << (position % 64);
            }
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::NodeId;

    use super::*;
    use crate::placement::{
        BootstrapOptions, MAX_DEFAULT_PARTITIONS, MAX_REPLICATION, initial_layout,
    };

    #[test]
    fn the_fullest_layouts_fit() {
        let replication = Some(MAX_REPLICATION);
        let bootstrap_options =
            BootstrapOptions { replication, showcase: true, ..BootstrapOptions::default() };
        // The number of partitions doubles just above each power of two.
        for count in [7, 9, 17, 33, 65] {
            let nodes: Vec<NodeId> = (1..=count).filter_map(NodeId::new).collect();
            for default_partitions in [None, Some(MAX_DEFAULT_PARTITIONS)] {
                let options = BootstrapOptions { default_partitions, ..bootstrap_options };
                let layout = initial_layout(&nodes, &options).unwrap();
                assert!(nodes.iter().all(|node| layout.partitions_on(*node).count() <= WORDS * 64));
            }
        }
    }

    #[test]
    fn a_set_survives_encoding_and_an_oversized_one_is_refused() {
        for members in [vec![], vec![0, 63, 64], vec![639]] {
            let mut out = BytesMut::new();
            members.iter().copied().collect::<ReplicaSet>().put(&mut out);
            let set = ReplicaSet::take(&mut Reader(out.freeze())).unwrap();
            assert_eq!((0..640).filter(|at| set.contains(*at)).collect::<Vec<_>>(), members);
        }
        let mut out = BytesMut::new();
        put_list(&mut out, &[1; WORDS + 1], |out, word| out.put_u64_le(*word));
        assert!(ReplicaSet::take(&mut Reader(out.freeze())).is_err());
    }
}
