//! One argument of a command.

use std::fmt;

use bytes::Bytes;
use kvorum_commands::parse_integer;

/// Bytes an argument holds without an allocation: command names, options and numbers fit.
const SHORT: usize = 38;

/// One argument of a command: short ones in place, long ones in a buffer of their own.
#[derive(Clone)]
pub(crate) enum Arg {
    /// At most [`SHORT`] bytes, and how many.
    Short([u8; SHORT], u8),
    /// More, or a part of a shared buffer.
    Long(Bytes),
}

impl Arg {
    const EMPTY: Arg = Arg::Short([0; SHORT], 0);

    /// A copy of `bytes`.
    pub(crate) fn copy(bytes: &[u8]) -> Arg {
        let mut short = [0; SHORT];
        match (short.get_mut(..bytes.len()), u8::try_from(bytes.len())) {
            (Some(place), Ok(len)) => {
                place.copy_from_slice(bytes);
                Arg::Short(short, len)
            }
            _ => Arg::Long(Bytes::copy_from_slice(bytes)),
        }
    }

    /// The bytes.
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Arg::Short(bytes, len) => bytes.get(..usize::from(*len)).unwrap_or(bytes),
            Arg::Long(bytes) => bytes,
        }
    }

    /// Takes the bytes for an operation to keep; the argument is empty afterwards.
    pub(crate) fn take(&mut self) -> Bytes {
        match std::mem::replace(self, Arg::EMPTY) {
            Arg::Long(bytes) => bytes,
            short @ Arg::Short(..) => Bytes::copy_from_slice(short.as_slice()),
        }
    }

    /// Whether it is the name of a command that [carries a payload](kvorum_commands::carries_payload).
    pub(crate) fn names_payload_command(&self) -> bool {
        kvorum_commands::carries_payload(self.as_slice())
    }

    /// How many bytes it has.
    pub(crate) fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether it is this word, in any case.
    pub(crate) fn is(&self, word: &str) -> bool {
        self.as_slice().eq_ignore_ascii_case(word.as_bytes())
    }

    /// The decimal number it spells: no sign but a minus, no leading zeros, no spaces, as
    /// redis-server reads integers.
    pub(crate) fn integer(&self) -> Option<i64> {
        parse_integer(self.as_slice())
    }

    /// Its text, with bytes that are no UTF-8 replaced.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(self.as_slice()).into_owned()
    }
}

/// [Takes](Arg::take) arguments. The short ones share an allocation, which any of them keeps alive.
pub(crate) fn take_all(args: &mut [Arg], taken: &mut Vec<Bytes>) {
    const SHARING: usize = 64;
    taken.reserve(args.len());
    for group in args.chunks_mut(SHARING) {
        let short = || group.iter().filter(|arg| matches!(arg, Arg::Short(..)));
        let mut joined = Vec::with_capacity(short().map(Arg::len).sum());
        short().for_each(|arg| joined.extend_from_slice(arg.as_slice()));
        let mut joined = Bytes::from(joined);
        taken.extend(group.iter_mut().map(|arg| match std::mem::replace(arg, Arg::EMPTY) {
            Arg::Long(bytes) => bytes,
            Arg::Short(_, len) => joined.split_to(len.into()),
        }));
    }
}

impl fmt::Debug for Arg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_slice().escape_ascii())
    }
}

impl PartialEq for Arg {
    fn eq(&self, other: &Arg) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl AsRef<[u8]> for Arg {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_that_are_taken_together_keep_their_bytes() {
        let words = Vec::from_iter((0..200).map(|number| vec![number; usize::from(number % 50)]));
        let mut taken = Vec::new();
        take_all(&mut Vec::from_iter(words.iter().map(|word| Arg::copy(word))), &mut taken);
        assert_eq!(taken, words);
    }

    #[test]
    fn arguments_of_every_length_keep_their_bytes() {
        for len in 0..100 {
            let bytes = vec![b'x'; len];
            let mut arg = Arg::copy(&bytes);
            assert_eq!(matches!(arg, Arg::Long(_)), len > SHORT);
            assert_eq!(arg.as_slice(), bytes);
            assert_eq!(arg.take(), bytes);
            assert_eq!(arg.len(), 0);
        }
    }
}
