//! Opens a file or a pipe: recognises gzip and the format, and checks the contents before an import.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek, SeekFrom, Write};

use flate2::read::MultiGzDecoder;

use crate::error::{Error, Result};
use crate::jsonl::check_lines;
use crate::rdb::{Contents, Rdb};

/// The first bytes of a gzip member (RFC 1952).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Those of the compressions that are not read, each with the remedy.
const OTHER_COMPRESSIONS: [(&[u8], &str); 6] = [
    (b"VCS", "by Valkey; run `CONFIG SET rdbcompression yes` there and save it again"),
    (b"\x04\x22\x4d\x18", "with LZ4; decompress it first"),
    (b"\x28\xb5\x2f\xfd", "with Zstandard; decompress it first"),
    (b"\xfd7zXZ", "with xz; decompress it first"),
    (b"BZh", "with bzip2; decompress it first"),
    (b"PK\x03\x04", "as a ZIP archive; extract it first"),
];
/// Enough bytes to tell the formats apart.
const HEAD_BYTES: u64 = 9;

/// A file or a pipe, at its beginning.
pub enum Input {
    /// JSON Lines.
    Lines {
        /// The text.
        text: Box<dyn BufRead>,
        /// The number of keys; unknown for a pipe that is not empty, which has not been checked.
        keys: Option<u64>,
    },
    /// A valid RDB file.
    Rdb(Rdb),
}

impl Input {
    /// Checks a file from its current position to its end. A pipe can be read only once, so an RDB
    /// file from one is copied to a temporary file, and JSON Lines are not checked.
    ///
    /// # Errors
    /// [`Error::Line`], [`Error::Rdb`] or [`Error::Io`].
    pub fn open(mut file: File) -> Result<Input, Error> {
        let start = file.metadata()?.is_file().then(|| file.stream_position()).transpose()?;
        let (head, input) = peek(decompress(file.try_clone()?)?)?;
        if head.is_empty() {
            return Ok(Input::Lines { text: Box::new(io::empty()), keys: Some(0) });
        }
        if let Some((_, how)) = OTHER_COMPRESSIONS.iter().find(|(magic, _)| head.starts_with(magic))
        {
            return Err(Error::Failed(format!("it is compressed {how}")));
        }
        let again = |mut file: File, start: u64| {
            file.seek(SeekFrom::Start(start))?;
            decompress(file)
        };
        Ok(match (kvorum_rdb::is_rdb(&head), start) {
            (true, Some(start)) => {
                let contents = Contents::check(input)?;
                Input::Rdb(Rdb::new(contents, again(file, start)?))
            }
            (true, None) => {
                let mut copy = tempfile::tempfile()?;
                let contents = Contents::check(Tee { input, copy: &mut copy })?;
                Input::Rdb(Rdb::new(contents, again(copy, 0)?))
            }
            (false, Some(start)) => {
                let keys = Some(check_lines(BufReader::new(input))?);
                Input::Lines { text: Box::new(BufReader::new(again(file, start)?)), keys }
            }
            (false, None) => Input::Lines { text: Box::new(BufReader::new(input)), keys: None },
        })
    }
}

fn decompress(file: File) -> io::Result<Box<dyn Read>> {
    let (head, input) = peek(file)?;
    Ok(if head.starts_with(&GZIP_MAGIC) {
        Box::new(MultiGzDecoder::new(input))
    } else {
        Box::new(input)
    })
}

/// The first bytes, and the input with them.
fn peek<R: Read>(mut input: R) -> io::Result<(Vec<u8>, impl Read)> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Cursor::new(head).chain(input)))
}

/// Copies what is read.
struct Tee<'a, R> {
    input: R,
    copy: &'a mut File,
}

impl<R: Read> Read for Tee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        self.copy.write_all(buffer.get(..len).unwrap_or_default()).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write a temporary file: {error}"))
        })?;
        Ok(len)
    }
}
