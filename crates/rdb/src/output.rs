//! Writes the encodings of lengths, strings and listpacks.

/// A payload under construction.
#[derive(Default)]
pub(crate) struct Output(pub(crate) Vec<u8>);

impl Output {
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn number(&mut self, number: u64) {
        match number {
            ..0x40 => self.0.push(number as u8),
            0x40..0x4000 => self.raw(&(number as u16 | 0x4000).to_be_bytes()),
            0x4000..=0xffff_ffff => {
                self.0.push(0x80);
                self.raw(&(number as u32).to_be_bytes());
            }
            _ => {
                self.0.push(0x81);
                self.raw(&number.to_be_bytes());
            }
        }
    }

    pub(crate) fn count(&mut self, count: usize) {
        self.number(count as u64);
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.raw(bytes);
    }

    pub(crate) fn listpack(&mut self, listpack: &Listpack) {
        // The total length, the number of entries and the end mark.
        let len = 4 + 2 + listpack.bytes.len() + 1;
        self.count(len);
        self.raw(&(len as u32).to_le_bytes());
        self.raw(&listpack.entries.to_le_bytes());
        self.raw(&listpack.bytes);
        self.0.push(0xff);
    }
}

/// The entries of a listpack.
#[derive(Default)]
pub(crate) struct Listpack {
    bytes: Vec<u8>,
    /// Saturates, since the maximum means that the number is unknown.
    entries: u16,
}

impl Listpack {
    pub(crate) fn integer(&mut self, bits: u64) {
        match bits {
            ..0x80 => self.push(&[bits as u8], &[]),
            0x80..0x8000_0000 => self.push(&[0xf3], &(bits as u32).to_le_bytes()),
            _ => self.push(&[0xf4], &bits.to_le_bytes()),
        }
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) {
        let [low, second, third, high] = (bytes.len() as u32).to_le_bytes();
        match bytes.len() {
            ..0x40 => self.push(&[0x80 | low], bytes),
            0x40..0x1000 => self.push(&[0xe0 | second, low], bytes),
            _ => self.push(&[0xf0, low, second, third, high], bytes),
        }
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(body);
        let len = head.len() + body.len();
        // These are Redis's thresholds, of which all but the first are one below a power of two.
        let width =
            1 + [128, 16_383, 2_097_151, 268_435_455].partition_point(|least| *least <= len);
        for at in (0..width).rev() {
            let mark = if at + 1 < width { 0x80 } else { 0 };
            self.bytes.push((len >> (7 * at)) as u8 & 0x7f | mark);
        }
        self.entries = self.entries.saturating_add(1);
    }
}
