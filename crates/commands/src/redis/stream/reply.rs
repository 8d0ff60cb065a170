//! Replies and errors that several stream commands share.

use kvorum_core::Frame;

use crate::args::Args;
use crate::error::{ErrorReply, Fault};

/// The longest part of an argument that an error quotes.
const MAX_QUOTED: usize = 1024;

pub(super) fn array(items: impl IntoIterator<Item = impl Into<Frame>>) -> Frame {
    Frame::Array(items.into_iter().map(Into::into).collect())
}

/// An argument as part of an error, which is one line.
pub(super) fn quoted(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(word.get(..MAX_QUOTED).unwrap_or(word));
    format!("'{}'", text.replace(['\r', '\n'], " "))
}

/// The stream or its group is missing.
pub(super) fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> Fault {
    let text = format!("No such key {} or consumer group {}{suffix}", quoted(key), quoted(group));
    ErrorReply::new("NOGROUP", text).into()
}

/// The stream exists, but its group does not.
pub(super) fn no_group(key: &[u8], group: &[u8]) -> Fault {
    let text = format!("No such consumer group {} for key name {}", quoted(group), quoted(key));
    ErrorReply::new("NOGROUP", text).into()
}

/// The options of a subcommand are malformed.
pub(super) fn subcommand_syntax(args: Args<'_>) -> Fault {
    let name = quoted(args.at(1));
    let command = String::from_utf8_lossy(args.at(0)).to_uppercase();
    let text =
        format!("unknown subcommand or wrong number of arguments for {name}. Try {command} HELP.");
    ErrorReply::err(text).into()
}
