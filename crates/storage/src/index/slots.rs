//! The slots of one keyspace, in chunks. A chunk without keys takes neither memory nor time.

use kvorum_core::Slot;

const CHUNK_SLOTS: usize = 64;

/// What is kept for a slot.
pub(super) trait Content: Default {
    /// Whether it is as that of a slot that never held anything.
    fn is_blank(&self) -> bool;
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Slots<T>(Vec<Option<Box<[T; CHUNK_SLOTS]>>>);

impl<T: Content> Slots<T> {
    pub(super) fn get(&self, slot: Slot) -> Option<&T> {
        let (chunk, place) = locate(slot);
        self.0.get(chunk)?.as_ref()?.get(place)
    }

    pub(super) fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        let (chunk, place) = locate(slot);
        self.0.get_mut(chunk)?.as_mut()?.get_mut(place)
    }

    /// A slot, whose chunk is allocated if need be.
    pub(super) fn allocate(&mut self, slot: Slot) -> Option<&mut T> {
        let (chunk, place) = locate(slot);
        if self.0.len() <= chunk {
            self.0.resize_with(chunk + 1, || None);
        }
        let blank = || Box::new(std::array::from_fn(|_| T::default()));
        self.0.get_mut(chunk)?.get_or_insert_with(blank).get_mut(place)
    }

    /// Frees the chunk of a slot if it holds nothing. Returns whether no chunk is left.
    pub(super) fn release(&mut self, slot: Slot) -> bool {
        if let Some(chunk) = self.0.get_mut(locate(slot).0) {
            chunk.take_if(|slots| slots.iter().all(T::is_blank));
        }
        while self.0.pop_if(|chunk| chunk.is_none()).is_some() {}
        self.0.is_empty()
    }

    /// The slots from `first` to `last` in order, without those of absent chunks.
    pub(super) fn range(&self, first: Slot, last: Slot) -> impl Iterator<Item = (Slot, &T)> {
        let chunks = self.0.iter().enumerate().take(locate(last).0 + 1).skip(locate(first).0);
        let present = chunks.filter_map(|(number, chunk)| Some((number, chunk.as_deref()?)));
        present.flat_map(move |(number, chunk)| {
            let start = number * CHUNK_SLOTS;
            let numbered = (start..=usize::from(last.get())).zip(chunk);
            numbered
                .skip(usize::from(first.get()).saturating_sub(start))
                .filter_map(|(slot, keys)| Some((Slot::new(slot.try_into().ok()?)?, keys)))
        })
    }

    pub(super) fn chunks_mut(&mut self) -> impl Iterator<Item = &mut [T]> {
        self.0.iter_mut().flatten().map(|chunk| chunk.as_mut_slice())
    }
}

fn locate(slot: Slot) -> (usize, usize) {
    let number = usize::from(slot.get());
    (number / CHUNK_SLOTS, number % CHUNK_SLOTS)
}
