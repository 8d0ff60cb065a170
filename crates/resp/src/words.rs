//! The words of commands as SLOWLOG and MONITOR show them: without secrets, and only to who may read them.

use bytes::{Buf, Bytes, BytesMut};
use kvorum_core::{CHANNELS, Identity, Verbs};

use crate::table::Command;

/// Redis's limits on an entry of the slow log.
const MAX_WORDS: usize = 32;
const MAX_WORD_BYTES: usize = 128;
/// An idle connection keeps a buffer of at most this size.
const IDLE_BYTES: usize = 16 << 10;

/// A command that another user may get to see.
#[derive(Clone)]
pub(crate) struct Words {
    command: &'static Command,
    /// The name of the keyspace in which it ran.
    keyspace: String,
    words: Vec<Bytes>,
}

impl Words {
    pub(crate) fn new(command: &'static Command, keyspace: String, mut words: Vec<Bytes>) -> Words {
        let public = match command.name {
            "auth" => 1,
            "hello" | "config|set" => 2,
            "acl|setuser" => 3,
            _ => usize::MAX,
        };
        words.iter_mut().skip(public).for_each(|word| *word = "(redacted)".into());
        Words { command, keyspace, words }
    }

    /// All words if the user may read and list what they are about, and otherwise the command's name.
    pub(crate) fn visible_to(&self, user: &Identity) -> &[Bytes] {
        let may_read = |key: &[u8]| user.may(&self.keyspace, key, Verbs::READ | Verbs::SCAN);
        let mut keys = self
            .command
            .keys
            .iter()
            .flat_map(|keys| keys.indexes(&self.words))
            .filter_map(|at| self.words.get(at))
            .peekable();
        let is_visible = match self.command.group {
            "pubsub" => user.may(CHANNELS, b"", Verbs::READ),
            // A script may use any key, and the keys of a shortened command cannot be found reliably.
            _ if self.command.is_script()
                || self.words.len() >= MAX_WORDS
                || keys.peek().is_none() =>
            {
                may_read(b"")
            }
            _ => keys.all(|key| may_read(key.get(..MAX_WORD_BYTES).unwrap_or(key))),
        };
        if is_visible { &self.words } else { self.words.get(..1).unwrap_or_default() }
    }

    /// The same for the slow log. In place of hidden arguments it has the first key if the user may list
    /// that, and otherwise an empty word.
    pub(crate) fn logged_for(&self, user: &Identity) -> Vec<Bytes> {
        let mut words = self.visible_to(user).to_vec();
        if words.len() < self.words.len() {
            let first = self.command.keys.iter().flat_map(|keys| keys.indexes(&self.words)).min();
            let key = first.and_then(|at| self.words.get(at)).filter(|key| {
                let start = key.get(..MAX_WORD_BYTES).unwrap_or(key);
                self.command.group != "pubsub" && user.may(&self.keyspace, start, Verbs::SCAN)
            });
            words.push(key.cloned().unwrap_or_default());
        }
        words
    }

    pub(crate) fn keyspace(&self) -> &str {
        &self.keyspace
    }

    pub(crate) fn weight(&self) -> usize {
        self.words.iter().map(|word| word.len() + size_of::<Bytes>()).sum()
    }
}

/// The shortened words of a connection's pending commands, oldest first, in case they turn out slow.
/// Handlers take the arguments away, and this costs no allocation per command.
///
/// ```text
/// excerpt: words u32 | (length u32 | first bytes)…
/// ```
#[derive(Default)]
pub(crate) struct Excerpts {
    bytes: BytesMut,
    peak: usize,
}

impl Excerpts {
    /// Appends an excerpt, and returns its length.
    pub(crate) fn push(&mut self, words: &[impl AsRef<[u8]>]) -> usize {
        let before = self.bytes.len();
        self.bytes.extend_from_slice(&(words.len() as u32).to_be_bytes());
        for word in words.iter().take(MAX_WORDS).map(AsRef::as_ref) {
            self.bytes.extend_from_slice(&(word.len() as u32).to_be_bytes());
            self.bytes.extend_from_slice(word.get(..MAX_WORD_BYTES).unwrap_or(word));
        }
        self.peak = self.peak.max(self.bytes.len());
        self.bytes.len() - before
    }

    /// Removes the oldest or the newest excerpt, after showing it to `inspect`.
    pub(crate) fn remove(&mut self, len: usize, is_oldest: bool, inspect: impl FnOnce(&[u8])) {
        let rest = self.bytes.len().saturating_sub(len);
        if is_oldest {
            inspect(self.bytes.get(..len).unwrap_or_default());
            self.bytes.advance(self.bytes.len() - rest);
        } else {
            inspect(self.bytes.get(rest..).unwrap_or_default());
            self.bytes.truncate(rest);
        }
        if rest == 0 && self.peak > IDLE_BYTES {
            *self = Excerpts::default();
        }
    }

    /// The words of an excerpt, with Redis's notes on what is left out.
    pub(crate) fn words(mut excerpt: &[u8]) -> Vec<Bytes> {
        let count = excerpt.try_get_u32().unwrap_or(0) as usize;
        let mut words = Vec::new();
        while let Ok(len) = excerpt.try_get_u32() {
            let mut word =
                excerpt.split_off(..MAX_WORD_BYTES.min(len as usize)).unwrap_or_default().to_vec();
            if len as usize > MAX_WORD_BYTES {
                word.extend(format!("... ({} more bytes)", len as usize - MAX_WORD_BYTES).bytes());
            }
            words.push(word.into());
        }
        if let Some(last) = words.last_mut().filter(|_| count > MAX_WORDS) {
            *last = format!("... ({} more arguments)", count - MAX_WORDS + 1).into();
        }
        words
    }
}
