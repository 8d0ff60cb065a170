//! The incremental parser of requests: arrays of bulk strings, and inline commands.
//!
//! It follows the Redis serialization protocol specification and redis-server's own texts and
//! limits where the specification is silent. It consumes what it has understood at once and keeps
//! its place between calls, so no byte is looked at twice, however the bytes are split. What is too
//! large to keep is skipped as it arrives and reported with the command it belongs to, so that the
//! connection stays usable.

use bytes::{Buf, BytesMut};
use kvorum_commands::parse_integer;
use kvorum_core::{RequestLimits, RequestMemory, Reservation};

use super::arg::Arg;
use super::inline;

/// The longest line of an inline command, in bytes.
pub(crate) const MAX_INLINE: usize = 64 << 10;
/// The most arguments that are at least skipped; more end the connection (as in redis-server).
const MAX_SKIPPED_ARGS: i64 = i32::MAX as i64;
/// The longest bulk string that is at least skipped, in bytes; a longer one ends the connection
/// (the default of redis-server's `proto-max-bulk-len`).
const MAX_BULK: i64 = 512 << 20;
/// What the arguments of a small command may hold beside one value of the largest size, in bytes.
const COMMAND_SLACK: usize = 4 << 20;
/// The arguments of a large command are copied once while it is planned.
const COPIES: usize = 2;
/// What each kept argument counts on top of its bytes.
const ARG_OVERHEAD: usize = 48;
/// Arguments from here on are never copied when they are complete in the input.
const LARGE: usize = 16 << 10;
/// The most arguments whose place is kept for the next command.
const RECYCLED: usize = 64;
/// The size of a buffer that the keys and values of a pipeline share. Any of them keeps it alive.
const PACKED_BYTES: usize = 4 << 10;
/// The most digits of a length; more cannot be a length that is allowed.
const MAX_DIGITS: usize = 20;

/// A complete command. An empty one (`*0`, an empty line) is never returned.
#[derive(Debug, PartialEq)]
pub(crate) struct Command {
    /// Its name and arguments; those that came after a rejection are missing.
    pub(crate) args: Vec<Arg>,
    /// Why it cannot be executed, if it cannot.
    pub(crate) rejected: Option<Rejection>,
}

/// The reason for skipping a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The argument with this index has this many bytes, more than any value may have.
    Argument(usize, usize),
    /// The arguments together are larger than this limit in bytes.
    Command(usize),
    /// There are so many arguments, the name included: more than [`RequestLimits::arguments`].
    Count(i64),
    /// Other large requests have left too little memory.
    Exhausted,
}

/// A violation of the protocol; the connection cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    /// An inline command without an end of line.
    #[error("too big inline request")]
    InlineTooLong,
    /// An inline command with a quote that is not closed.
    #[error("unbalanced quotes in request")]
    Quotes,
    /// The number of arguments is no number or too large.
    #[error("invalid multibulk length")]
    ArgCount,
    /// The length of an argument is no number or too large.
    #[error("invalid bulk length")]
    BulkLength,
    /// A length or an argument does not end with CRLF. A client that has miscounted an argument's bytes
    /// would otherwise store a truncated value.
    #[error("invalid CRLF in request")]
    LineEnd,
    /// The beginning of a TLS handshake (RFC 8446, section 5.1), whose client would wait in vain for
    /// an answer to a line that never ends.
    #[error("this port does not speak TLS")]
    Tls,
    /// Something else where an argument should begin.
    #[error("expected '$', got '{}'", printable(*.0))]
    NotBulk(u8),
}

/// A byte as redis-server shows it in an error: line ends would end the reply.
fn printable(byte: u8) -> char {
    match byte {
        b'\r' | b'\n' => ' ',
        byte if byte.is_ascii() => char::from(byte),
        _ => '?',
    }
}

/// The parser's position within a command.
#[derive(Debug)]
enum State {
    /// Before a command.
    Start,
    /// Before an argument.
    Header,
    /// Inside an argument that is kept: this many bytes long, line end apart.
    Body(usize),
    /// Inside a large argument that arrives in pieces: those that came, and its length.
    Pieces(BytesMut, usize),
    /// Inside what is skipped: this many bytes are still to come, the line end included.
    Skip(usize),
}

/// The parser of one connection.
#[derive(Debug)]
pub(crate) struct Parser {
    state: State,
    args: Vec<Arg>,
    /// Arguments of the command that are not complete yet.
    missing: i64,
    rejected: Option<Rejection>,
    /// Bytes kept for the command so far.
    held: usize,
    /// Bytes of an incomplete line that are known to hold no line end.
    scanned: usize,
    /// The memory of a large command that is not complete.
    memory: Reservation,
    /// That of a smaller one.
    unfinished: Reservation,
    allows_long_values: bool,
    /// The unused rest of the buffer for keys and values. An idle connection has none.
    packed: BytesMut,
}

/// The result of one parsing step.
enum Progress {
    /// More bytes are needed.
    Incomplete,
    /// Something was consumed; there may be more.
    Consumed,
    /// A command is complete.
    Complete(Command),
}

impl Parser {
    pub(crate) fn new() -> Parser {
        Parser {
            state: State::Start,
            args: Vec::new(),
            missing: 0,
            rejected: None,
            held: 0,
            scanned: 0,
            memory: Reservation::default(),
            unfinished: Reservation::default(),
            allows_long_values: false,
            packed: BytesMut::new(),
        }
    }

    pub(crate) const fn is_between_commands(&self) -> bool {
        matches!(self.state, State::Start)
    }

    /// Whether it is amid a large command.
    pub(crate) const fn is_large(&self) -> bool {
        self.memory.bytes() > 0
    }

    /// What it holds of a command that is not large.
    pub(crate) const fn unfinished(&self) -> &Reservation {
        &self.unfinished
    }

    /// Takes large commands from now on, if there is a budget.
    pub(crate) fn set_memory(&mut self, memory: &RequestMemory) {
        self.memory = memory.reservation();
        self.unfinished = memory.unfinished().reservation();
    }

    /// Bytes it holds of a command that is not complete.
    pub(crate) const fn held(&self) -> usize {
        self.held
    }

    /// Takes the next complete command from `input`; `None` if more bytes are needed.
    /// Arguments longer than `max_value` bytes are skipped.
    ///
    /// # Errors
    /// [`ProtocolError`], after which nothing more can be read.
    pub(crate) fn next(
        &mut self,
        input: &mut BytesMut,
        max_value: usize,
    ) -> Result<Option<Command>, ProtocolError> {
        if matches!(self.state, State::Start) {
            if let Some(consumed) = self.short_command(input, max_value) {
                input.advance(consumed);
                return Ok(Some(Command { args: std::mem::take(&mut self.args), rejected: None }));
            }
            self.args.clear();
        }
        loop {
            match self.step(input, max_value)? {
                Progress::Incomplete => {
                    self.packed = BytesMut::new();
                    return Ok(None);
                }
                Progress::Consumed => {}
                Progress::Complete(command) => return Ok(Some(command)),
            }
        }
    }

    /// Reads the arguments of a complete command that is far from all limits in one pass, and returns
    /// its length. Anything else, errors included, is left to the state machine.
    fn short_command(&mut self, input: &[u8], max_value: usize) -> Option<usize> {
        let mut rest = input;
        let count = short_length(&mut rest, b'*').filter(|count| (1..=RECYCLED).contains(count))?;
        let mut packs = false;
        for index in 0..count {
            let bytes = short_bulk(&mut rest, max_value)?;
            let len = bytes.len();
            if index == 0 {
                // Their keys and values are dropped with the request. Other commands may keep theirs.
                packs = bytes.eq_ignore_ascii_case(b"set") || bytes.eq_ignore_ascii_case(b"get");
            }
            let arg = if packs && (1..=2).contains(&index) && len <= PACKED_BYTES / 4 {
                if self.packed.capacity() < len {
                    self.packed = BytesMut::with_capacity(PACKED_BYTES.min(len + rest.len()));
                }
                self.packed.extend_from_slice(bytes);
                Arg::Long(self.packed.split().freeze())
            } else {
                Arg::copy(bytes)
            };
            self.args.push(arg);
        }
        Some(input.len() - rest.len())
    }

    /// Lets the next arguments be as long as the values of a strong keyspace, or not.
    pub(crate) const fn allow_long_values(&mut self, allows: bool) {
        self.allows_long_values = allows;
    }

    /// Takes back the arguments of an executed command, so that their place is used again.
    pub(crate) fn recycle(&mut self, mut args: Vec<Arg>) {
        if self.args.capacity() == 0 && args.capacity() <= RECYCLED {
            args.clear();
            self.args = args;
        }
    }

    fn step(&mut self, input: &mut BytesMut, max_value: usize) -> Result<Progress, ProtocolError> {
        match std::mem::replace(&mut self.state, State::Header) {
            State::Start => self.start(input),
            State::Header => self.header(input, max_value),
            State::Body(len) => self.body(input, len),
            State::Pieces(pieces, len) => self.pieces(input, pieces, len, max_value),
            State::Skip(left) => Ok(self.skip(input, left)),
        }
    }

    fn start(&mut self, input: &mut BytesMut) -> Result<Progress, ProtocolError> {
        self.state = State::Start;
        match input.as_ref() {
            [] => return Ok(Progress::Incomplete),
            [b'*', ..] => {}
            [0x16, 0x03, ..] => return Err(ProtocolError::Tls),
            _ => return self.inline(input),
        }
        let Some((count, consumed)) = length(input, ProtocolError::ArgCount)? else {
            return Ok(Progress::Incomplete);
        };
        if count > MAX_SKIPPED_ARGS {
            return Err(ProtocolError::ArgCount);
        }
        input.advance(consumed);
        if count > 0 {
            self.missing = count;
            self.state = State::Header;
        }
        Ok(Progress::Consumed)
    }

    fn inline(&mut self, input: &mut BytesMut) -> Result<Progress, ProtocolError> {
        let unseen = input.get(self.scanned..).unwrap_or_default();
        let Some(end) = unseen.iter().position(|&byte| byte == b'\n') else {
            self.scanned = input.len();
            return if input.len() > MAX_INLINE {
                Err(ProtocolError::InlineTooLong)
            } else {
                Ok(Progress::Incomplete)
            };
        };
        let end = self.scanned + end;
        if end > MAX_INLINE {
            return Err(ProtocolError::InlineTooLong);
        }
        let line = input.get(..end).unwrap_or_default();
        let words = inline::split(line.strip_suffix(b"\r").unwrap_or(line));
        self.args = words.ok_or(ProtocolError::Quotes)?;
        self.scanned = 0;
        input.advance(end + 1);
        Ok(if self.args.is_empty() { Progress::Consumed } else { self.complete() })
    }

    fn header(
        &mut self,
        input: &mut BytesMut,
        max_value: usize,
    ) -> Result<Progress, ProtocolError> {
        match input.first() {
            None => return Ok(Progress::Incomplete),
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::NotBulk(other)),
        }
        let Some((len, consumed)) = length(input, ProtocolError::BulkLength)? else {
            return Ok(Progress::Incomplete);
        };
        if len > MAX_BULK {
            return Err(ProtocolError::BulkLength);
        }
        let len = usize::try_from(len).map_err(|_| ProtocolError::BulkLength)?;
        input.advance(consumed);
        if self.rejected.is_none()
            && let Err(rejection) = self.admit(len, max_value)
        {
            self.reject(rejection);
        }
        self.state = if self.rejected.is_some() { State::Skip(len + 2) } else { State::Body(len) };
        Ok(Progress::Consumed)
    }

    /// Whether the incomplete command has been rejected.
    pub(crate) const fn is_rejecting(&self) -> bool {
        self.rejected.is_some()
    }

    /// Checks whether the next argument, of this many bytes, is kept.
    fn admit(&mut self, len: usize, max_value: usize) -> Result<(), Rejection> {
        let memory = self.memory.memory();
        let is_allowed = || {
            len <= memory.max_value() || self.args.first().is_some_and(Arg::names_payload_command)
        };
        if len > max_value && !(self.allows_long_values && is_allowed()) {
            return Err(Rejection::Argument(self.args.len(), len));
        }
        let RequestLimits { arguments, argument_bytes, .. } = *memory.limits();
        // Judged behind the name, which is kept: it decides who answers.
        if self.args.len() == 1 && self.missing >= arguments as i64 {
            return Err(Rejection::Count(self.missing + 1));
        }
        let small = max_value + COMMAND_SLACK;
        let limit = argument_bytes.max(small);
        if self.held + len + ARG_OVERHEAD > limit {
            return Err(Rejection::Command(limit));
        }
        self.reserve(max_value)
    }

    /// Reserves memory for what has arrived of a command. An announced length reserves nothing, or
    /// a few headers could take the whole budget.
    fn reserve(&mut self, max_value: usize) -> Result<(), Rejection> {
        let small = max_value + COMMAND_SLACK;
        if self.held <= small {
            return self.unfinished.resize_unfinished(self.held).map_err(|_| Rejection::Exhausted);
        }
        self.unfinished.force(0);
        match self.memory.resize(COPIES * self.held) {
            Ok(()) => Ok(()),
            Err(error) if error == RequestMemory::EXHAUSTED => Err(Rejection::Exhausted),
            Err(_) => Err(Rejection::Command(small.max(self.memory.bytes() / COPIES))),
        }
    }

    /// Has the rest of the command skipped.
    fn reject(&mut self, rejection: Rejection) {
        self.rejected = Some(rejection);
        if matches!(rejection, Rejection::Command(_) | Rejection::Exhausted) {
            // The name and the subcommand decide who answers. The rest is freed for others.
            self.args.truncate(2);
            self.args.shrink_to_fit();
            self.memory.force(0);
            self.unfinished.force(0);
        }
    }

    fn body(&mut self, input: &mut BytesMut, len: usize) -> Result<Progress, ProtocolError> {
        if input.len() >= len + 2 {
            let arg = if len >= LARGE {
                Arg::Long(input.split_to(len).freeze())
            } else {
                let arg = Arg::copy(input.get(..len).unwrap_or_default());
                input.advance(len);
                arg
            };
            take_line_end(input)?;
            return Ok(self.keep(arg));
        }
        if len >= LARGE {
            self.state = State::Pieces(BytesMut::new(), len);
            return Ok(Progress::Consumed);
        }
        self.state = State::Body(len);
        Ok(Progress::Incomplete)
    }

    /// Gathers a large argument in a buffer that grows with what arrives.
    fn pieces(
        &mut self,
        input: &mut BytesMut,
        mut pieces: BytesMut,
        len: usize,
        max_value: usize,
    ) -> Result<Progress, ProtocolError> {
        let missing = len - pieces.len();
        let piece = input.len().min(missing);
        self.held += piece;
        if let Err(rejection) = self.reserve(max_value) {
            self.reject(rejection);
            return Ok(self.skip(input, missing + 2));
        }
        if self.is_large() {
            // This saves the copies of growing. Pages that are not yet written take no memory.
            pieces.reserve(missing);
        }
        pieces.extend_from_slice(input.get(..piece).unwrap_or_default());
        input.advance(piece);
        if pieces.len() == len && input.len() >= 2 {
            take_line_end(input)?;
            self.held -= len;
            return Ok(self.keep(Arg::Long(pieces.freeze())));
        }
        self.state = State::Pieces(pieces, len);
        Ok(Progress::Incomplete)
    }

    fn skip(&mut self, input: &mut BytesMut, left: usize) -> Progress {
        let piece = input.len().min(left);
        input.advance(piece);
        if piece < left {
            self.state = State::Skip(left - piece);
            return Progress::Incomplete;
        }
        self.argument_complete()
    }

    fn keep(&mut self, arg: Arg) -> Progress {
        self.held += arg.len() + ARG_OVERHEAD;
        self.args.push(arg);
        self.argument_complete()
    }

    fn argument_complete(&mut self) -> Progress {
        self.missing -= 1;
        if self.missing > 0 { Progress::Consumed } else { self.complete() }
    }

    fn complete(&mut self) -> Progress {
        self.state = State::Start;
        self.held = 0;
        self.memory.force(0);
        self.unfinished.force(0);
        Progress::Complete(Command {
            args: std::mem::take(&mut self.args),
            rejected: self.rejected.take(),
        })
    }
}

/// Takes a line like `*3` or `$5` that has up to four digits and no leading zero.
pub(crate) fn short_length(input: &mut &[u8], marker: u8) -> Option<usize> {
    let mut rest = input.strip_prefix(&[marker])?;
    let mut number = 0;
    for _ in 0..4 {
        let digit = rest.split_off_first().filter(|byte| byte.is_ascii_digit())?;
        number = 10 * number + usize::from(digit - b'0');
        if let Some(after) = rest.strip_prefix(b"\r\n") {
            *input = after;
            return Some(number);
        }
        if number == 0 {
            break;
        }
    }
    None
}

/// Takes a complete bulk string with a [`short_length`] of at most `limit`.
pub(crate) fn short_bulk<'a>(input: &mut &'a [u8], limit: usize) -> Option<&'a [u8]> {
    let len = short_length(input, b'$').filter(|len| *len <= limit)?;
    input.split_off(..len + 2)?.strip_suffix(b"\r\n")
}

fn take_line_end(input: &mut BytesMut) -> Result<(), ProtocolError> {
    input.starts_with(b"\r\n").then(|| input.advance(2)).ok_or(ProtocolError::LineEnd)
}

/// Reads the number of a line like `*3` or `$5` and how many bytes the line takes; `None` if the
/// line is not complete. What cannot become a number is refused before its end is seen.
fn length(input: &[u8], error: ProtocolError) -> Result<Option<(i64, usize)>, ProtocolError> {
    let text = input.get(1..).unwrap_or_default();
    let sign = usize::from(text.first() == Some(&b'-'));
    let unsigned = text.iter().skip(sign).take(MAX_DIGITS + 1);
    let digits = sign + unsigned.take_while(|byte| byte.is_ascii_digit()).count();
    match text.get(digits) {
        _ if digits > MAX_DIGITS => Err(error),
        None => Ok(None),
        Some(b'\r') => {
            let number = text.get(..digits).and_then(parse_integer).ok_or(error)?;
            match text.get(digits + 1) {
                Some(b'\n') => Ok(Some((number, digits + 3))),
                Some(_) => Err(ProtocolError::LineEnd),
                None => Ok(None),
            }
        }
        Some(_) => Err(error),
    }
}

#[cfg(test)]
mod tests;
