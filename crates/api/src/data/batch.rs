//! Batches, with bounds on request and response size.
//!
//! The size of a response is unknown until its values are read, and then the memory is spent. So a
//! batch that could be large reads the lengths first, reserves memory, and fetches only what fits.

use kvorum_core::{Error, Executed, Identity, Op, Outcome, Queue, Reply, Request};

use super::guard::Authorized;
use super::{Call, Data, Reservation, answer};

/// How many operations a batch may have.
pub const MAX_BATCH: usize = 4096;

/// How many operations of a batch run at once.
const ROUND: usize = 128;

/// The most bytes of values in the response to a batch, unless it has only one.
const MAX_BATCH_ANSWER: usize = 32 << 20;

/// A batch that cannot read more than this is run without reading the lengths first.
const SMALL_BYTES: usize = 4 << 20;

/// Why a read of a batch was left out.
const ANSWER_FULL: Error = Error::Overloaded {
    what: Queue::Other("the response of the batch (33554432 bytes of values)"),
    executed: Executed::No,
};

/// An operation of a batch, or why it is not run.
type Entry = Outcome<Authorized>;

impl Data {
    /// Runs operations that are independent of each other; answers are in their order. Keep the
    /// reservation until they are sent.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there are more than [`MAX_BATCH`]; nothing was executed.
    pub async fn run_all(
        &self,
        identity: &Identity,
        calls: Vec<Outcome<Call>>,
    ) -> Outcome<(Vec<Outcome<Reply>>, Reservation)> {
        if calls.len() > MAX_BATCH {
            let count = calls.len();
            return Err(Error::invalid(format!(
                "the batch has {count} operations; the limit is {MAX_BATCH}"
            )));
        }
        let entry = |(part, call): (usize, Outcome<Call>)| {
            let call = call?;
            // Operations are independent of each other, so each has a name of its own.
            let call = Call { key: call.key.map(|key| key.of_part(part)), ..call };
            self.backend.authorize(self.request(identity, call)?)
        };
        let mut entries: Vec<Entry> = calls.into_iter().enumerate().map(entry).collect();
        let reservation = self.reserve_for(&mut entries).await;
        let mut replies = Vec::with_capacity(entries.len());
        let mut bytes = 0;
        for round in entries.chunks_mut(ROUND) {
            // Values may have grown since their lengths were read.
            if bytes > MAX_BATCH_ANSWER {
                refuse_reads(round, &ANSWER_FULL);
            }
            for reply in self.run_round(round).await {
                let length = if let Ok(Reply::Found(item)) = &reply { item.value.len() } else { 0 };
                bytes += length;
                let fits = length == 0 || length == bytes || bytes <= MAX_BATCH_ANSWER;
                replies.push(if fits { reply } else { Err(ANSWER_FULL) });
            }
        }
        Ok((replies, reservation))
    }

    /// Reserves memory for the values to be read, and refuses the reads that get none.
    async fn reserve_for(&self, entries: &mut [Entry]) -> Reservation {
        let mut reads: Vec<&mut Entry> =
            entries.iter_mut().filter(|entry| reads_value(entry)).collect();
        if reads.len().saturating_mul(self.max_value()) <= SMALL_BYTES {
            return Reservation::default();
        }
        let mut bytes = 0;
        for round in reads.chunks_mut(ROUND) {
            let headers =
                round.iter().filter_map(|entry| entry.as_ref().ok()?.header_read()).collect();
            for (entry, header) in round.iter_mut().zip(self.backend.run_authorized(headers).await)
            {
                match header {
                    Ok(Reply::Found(item)) => match bytes + item.header.value_len as usize {
                        total if total <= MAX_BATCH_ANSWER || bytes == 0 => bytes = total,
                        _ => **entry = Err(ANSWER_FULL),
                    },
                    Ok(_) => {}
                    Err(error) => **entry = Err(error),
                }
            }
        }
        // Half of the remaining time is left for the operations themselves.
        let deadline = entries.iter().flatten().map(|entry| entry.request().deadline).min();
        let wait = deadline.map(|deadline| deadline.since(self.backend.now().mono) / 2);
        self.budget.reserve(bytes, wait.unwrap_or_default()).await.unwrap_or_else(|error| {
            refuse_reads(entries, &error);
            Reservation::default()
        })
    }

    /// Runs operations at once. Repeated reads with no write of their key between them share one
    /// value, so a value that has just grown is not multiplied.
    async fn run_round(&self, round: &[Entry]) -> Vec<Outcome<Reply>> {
        let mut distinct: Vec<Authorized> = Vec::with_capacity(round.len());
        let mut indexes = Vec::with_capacity(round.len());
        for entry in round {
            indexes.push(entry.clone().map(|entry| {
                same_read(&distinct, entry.request()).unwrap_or_else(|| {
                    distinct.push(entry);
                    distinct.len() - 1
                })
            }));
        }
        let replies = self.backend.run_authorized(distinct).await;
        let reply = |index: Outcome<usize>| replies.get(index?).ok_or(answer::lost(true))?.clone();
        let checked = |(entry, reply): (&Entry, Outcome<Reply>)| {
            if reads_value(entry) { reply.and_then(answer::string_only) } else { reply }
        };
        round.iter().zip(indexes.into_iter().map(reply)).map(checked).collect()
    }
}

fn reads_value(entry: &Entry) -> bool {
    entry.as_ref().is_ok_and(|entry| answer::needs_string(&entry.request().op))
}

fn refuse_reads(entries: &mut [Entry], error: &Error) {
    for entry in entries.iter_mut().filter(|entry| reads_value(entry)) {
        *entry = Err(error.clone());
    }
}

/// The index of an earlier request whose reply also answers `read`.
fn same_read(earlier: &[Authorized], read: &Request) -> Option<usize> {
    let Op::Get { key: wanted, .. } = &read.op else { return None };
    let options = |request: &Request| (request.keyspace, request.consistency, request.min_version);
    for (index, other) in earlier.iter().map(Authorized::request).enumerate().rev() {
        match &other.op {
            Op::Put { key, .. } | Op::Delete { key } if key == wanted => return None,
            op @ Op::Get { key, .. }
                if key == wanted && *op == read.op && options(other) == options(read) =>
            {
                return Some(index);
            }
            _ => {}
        }
    }
    None
}
