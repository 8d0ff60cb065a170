//! Decompression of LZF, the format of Marc Lehmann's liblzf.

/// The longest back reference takes 3 bytes and yields 264.
const MAX_RATIO: usize = 88;

/// `None` unless `compressed` is valid and expands to exactly `len` bytes.
pub(crate) fn decompress(mut compressed: &[u8], len: usize) -> Option<Vec<u8>> {
    if len > compressed.len().saturating_mul(MAX_RATIO) {
        return None;
    }
    let mut output = Vec::with_capacity(len);
    while let Some(&control) = compressed.split_off_first() {
        let room = len - output.len();
        let low = usize::from(control & 0x1f);
        let mut run = match control >> 5 {
            0 => {
                let literal =
                    compressed.split_off(..=low).filter(|literal| literal.len() <= room)?;
                output.extend_from_slice(literal);
                continue;
            }
            7 => usize::from(*compressed.split_off_first()?) + 9,
            short => usize::from(short) + 2,
        };
        let distance = (low << 8 | usize::from(*compressed.split_off_first()?)) + 1;
        let from = output.len().checked_sub(distance).filter(|_| run <= room)?;
        // A run that is longer than its distance repeats its own output.
        while run > 0 {
            let step = run.min(output.len() - from);
            output.extend_from_within(from..from + step);
            run -= step;
        }
    }
    (output.len() == len).then_some(output)
}
