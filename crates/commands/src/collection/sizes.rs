//! The sizes by which a leader lays values out in pages. Readers do not depend on them.

/// The thresholds of the layout, in bytes unless stated otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSizes {
    /// A larger page of a tree is split; one below a quarter of this is merged with a neighbour.
    pub tree_page: usize,
    /// A longer key or value of a tree gets a page of its own, so that its neighbours' changes do not
    /// rewrite it.
    pub inline_cell: usize,
    /// The same in a map. Such a page costs an index entry, which matters little beside so many bytes.
    pub inline_map_cell: usize,
    /// The average size of a bucket of short entries at which one is split.
    pub bucket: u64,
    /// A removal of more elements than this unlinks the subtrees that it covers.
    pub unlinked_elements: u64,
    /// A removal from a sorted set that would write more than this leaves stale entries in its map.
    pub eager_removal: u64,
    /// A page of a string or of a long element. It is a power of two above one.
    pub string_page: usize,
    /// A longer string or element has pages even if it is only written whole.
    pub whole_string: usize,
}

impl PageSizes {
    /// Those of a server.
    pub const DEFAULT: PageSizes = PageSizes {
        tree_page: 1024,
        inline_cell: 128,
        inline_map_cell: 2048,
        bucket: 384,
        unlinked_elements: 1024,
        eager_removal: 64 << 20,
        string_page: 16 << 10,
        whole_string: 256 << 10,
    };

    /// For tests, in which small values shall take the paths of large ones.
    pub const TINY: PageSizes = PageSizes {
        tree_page: 64,
        inline_cell: 12,
        inline_map_cell: 24,
        bucket: 32,
        unlinked_elements: 4,
        eager_removal: 1024,
        string_page: 8,
        whole_string: 16,
    };

    /// The default sizes for a log that is only known to have room for records of `max_value` bytes.
    #[must_use]
    pub fn within(max_value: usize) -> PageSizes {
        let whole_string = max_value.clamp(256, PageSizes::DEFAULT.whole_string);
        let string_page = PageSizes::DEFAULT.string_page.min(1 << whole_string.ilog2());
        // The fullest bucket must fit too.
        let inline_map_cell = (whole_string / 128).max(PageSizes::DEFAULT.inline_cell);
        PageSizes { string_page, whole_string, inline_map_cell, ..PageSizes::DEFAULT }
    }

    /// Those for a bitmap or another string that changes a few bytes at a time.
    pub(crate) fn for_small_changes(self) -> PageSizes {
        const PAGE: usize = 2 << 10;
        let string_page = self.string_page.min(PAGE);
        let whole_string = self.whole_string.min(PAGE);
        PageSizes { string_page, whole_string, ..self }
    }

    /// The average size at which a bucket is split, given that of an entry. At a quarter of it, two are
    /// merged. A bucket holds several long entries too, which share its index entry.
    pub(super) fn bucket_for(&self, entry: u64) -> u64 {
        (4 * entry).min(2 * self.inline_map_cell as u64).max(self.bucket)
    }

    /// The most that the metadata of a changing collection holds of a packed map or of a tree's root of
    /// this height. Every change logs it.
    pub(super) const fn root(&self, height: u64) -> usize {
        if height == 0 { self.tree_page / 2 } else { self.tree_page / 4 }
    }
}
