//! The pages that the commands of one entry, or of one batch of reads, have assembled from base and delta.
//!
//! Commands on one collection descend through the same inner pages, and those on a queue also meet in one
//! leaf. Only the first of them then pays for two lookups and for applying the delta.
//!
//! **Invariant:** a page here equals what the overlay and the store hold. The overlay drops it when it
//! writes either of its records, and drops all when it changes in any other way.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kvorum_core::{KeyspaceId, Slot};

use super::pages::{KEY_BYTES, StoredPage};
use crate::overlay::KeyRef;

const MAX_BYTES: usize = 512 << 10;

type PageKey = (KeyspaceId, Slot, [u8; KEY_BYTES]);

#[derive(Debug, Default)]
pub(crate) struct AssembledPages {
    /// Clients do not choose page keys, so the hash needs no secret.
    pages: HashMap<PageKey, StoredPage, FixedState>,
    /// Of all that were added since it was last cleared.
    bytes: usize,
}

impl AssembledPages {
    pub(super) fn get(&self, key: KeyRef<'_>) -> Option<&StoredPage> {
        self.pages.get(&page_key(key)?)
    }

    pub(super) fn insert(&mut self, key: KeyRef<'_>, page: StoredPage) {
        let Some(key) = page_key(key) else { return };
        if self.bytes > MAX_BYTES {
            self.clear();
        }
        self.bytes += size_of::<(PageKey, StoredPage)>() + page.bytes.len();
        self.pages.insert(key, page);
    }

    /// Drops the page that has this record as its base or delta.
    #[inline]
    pub(crate) fn remove(&mut self, record: KeyRef<'_>) {
        if self.bytes > 0
            && let Some(key) = page_key(record)
        {
            self.pages.remove(&key);
        }
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        if std::mem::take(&mut self.bytes) > 0 {
            self.pages.clear();
        }
    }
}

fn page_key(KeyRef(keyspace, slot, key): KeyRef<'_>) -> Option<PageKey> {
    Some((keyspace, slot, *key.first_chunk()?)).filter(|_| keyspace.holds_pages())
}
