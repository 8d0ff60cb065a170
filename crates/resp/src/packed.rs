//! A packed batch: the commands of one read as one request, whose arguments are slices of one buffer.
//!
//! It holds plain GETs and SETs, and the commands on one key that need nothing but their plan.

use bytes::Bytes;
use kvorum_commands::{Invocation, Plan, Render};
use kvorum_core::{Expiry, Op, Reply, Want, limits};

use crate::parser::{short_bulk, short_length};
use crate::plan;
use crate::table::{COMMANDS, Command, index_of};

/// The most input that is packed. Any of its keys keeps the whole buffer alive.
const MAX_BYTES: usize = 16 << 10;

/// The commands of a read, and the operation that has a part for each.
pub(crate) struct Batch {
    pub(crate) input: Bytes,
    pub(crate) commands: Vec<PackedCommand>,
    pub(crate) op: Op,
}

/// What is kept of a command beside its operation.
pub(crate) struct PackedCommand {
    /// Its row, and the index of that.
    pub(crate) row: &'static Command,
    pub(crate) index: usize,
    /// A plain GET or SET has none.
    pub(crate) render: Option<Render>,
    pub(crate) has_failed: bool,
}

/// The circumstances of a read.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    pub(crate) now_ms: u64,
    pub(crate) max_value: usize,
    pub(crate) max_commands: usize,
}

/// The batch for `input`, if that consists of complete and valid commands that can be packed.
/// It takes the memory of `spare`, which must be empty.
pub(crate) fn parse(
    input: &[u8],
    context: Context,
    spare: &mut Vec<PackedCommand>,
) -> Option<Batch> {
    if input.is_empty() || input.len() > MAX_BYTES {
        return None;
    }
    // Other input must not pay for a copy or a plan, so all of it is checked first.
    let mut rest = input;
    let mut commands = std::mem::take(spare);
    let mut last_name: &[u8] = &[];
    while !rest.is_empty() {
        let count = short_length(&mut rest, b'*')?;
        let name = short_bulk(&mut rest, context.max_value)?;
        let repeated = commands.last().filter(|_| name == last_name).map(|last| last.index);
        let index = repeated.or_else(|| index_of(name))?;
        let row = COMMANDS.get(index)?;
        let is_packed = if row.name == "set" { count == 3 } else { row.is_packed };
        if !is_packed || !row.takes(count) || commands.len() == context.max_commands {
            return None;
        }
        (1..count).try_for_each(|_| short_bulk(&mut rest, context.max_value).map(drop))?;
        if commands.is_empty() {
            commands.reserve(input.len().div_ceil(input.len() - rest.len()));
        }
        commands.push(PackedCommand { row, index, render: None, has_failed: false });
        last_name = name;
    }
    let input = Bytes::copy_from_slice(input);
    let mut rest = &input[..];
    let count = commands.len();
    let mut ops = commands.iter_mut().map(|command| {
        let words = take_words(&mut rest).skip(1).map(|word| input.slice_ref(word));
        operation(command, words, context)
    });
    let op = if count == 1 {
        ops.next()??
    } else {
        let mut parts = Vec::with_capacity(count);
        for op in ops {
            parts.push(op?);
        }
        Op::Batch(parts.into())
    };
    Some(Batch { input, commands, op })
}

/// The words of the first command in the input of a batch. They are taken off it as they are read.
pub(crate) fn take_words<'a>(input: &mut &'a [u8]) -> impl ExactSizeIterator<Item = &'a [u8]> {
    let count = short_length(input, b'*').unwrap_or(0);
    (0..count).map(|_| short_bulk(input, MAX_BYTES).unwrap_or_default())
}

/// `None` if the arguments are invalid. Dispatch then finds the error again.
fn operation(
    command: &mut PackedCommand,
    mut args: impl ExactSizeIterator<Item = Bytes>,
    Context { now_ms, max_value, .. }: Context,
) -> Option<Op> {
    let row = command.row;
    if matches!(row.name, "get" | "set") {
        let key = args.next().filter(|key| key.len() <= limits::MAX_KEY)?;
        return Some(match args.next() {
            Some(value) => Op::Put { key, value, expiry: Expiry::Never, tag: 0 },
            None => Op::Get { key, want: Want::Value },
        });
    }
    let args = std::iter::once(row.name.into()).chain(args).collect();
    let invocation = Invocation { args, now_ms, max_value, reads_ranges: plan::reads_ranges(row) };
    let Plan { txn, render } = row.spec?.plan(invocation).ok()?;
    command.render = Some(render);
    Some(plan::operation(txn))
}

/// The bytes of the values in the replies, if every operation has been executed.
pub(crate) fn value_bytes(ops: &[Op], replies: &[Reply]) -> Option<usize> {
    if ops.len() != replies.len() {
        return None;
    }
    let bytes = ops.iter().zip(replies).map(|pair| match pair {
        (Op::Get { .. }, Reply::Found(item)) => Some(item.value.len()),
        (Op::Get { .. }, Reply::Missing(_)) | (Op::Put { .. }, Reply::Written { .. }) => Some(0),
        (Op::Txn(_), Reply::Txn(answer)) => Some(answer.weight()),
        _ => None,
    });
    bytes.sum()
}
