//! Conversion between cluster time, which clients see, and log time, which decides expiry.

use kvorum_core::{
    Action, Answer, BatchOpKind, Expiry, Header, Item, Op, Output, Reply, Txn, WriteBatch,
};

/// Log time minus cluster time, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeOffset(pub u64);

impl TimeOffset {
    /// A put or transaction with its absolute times in log time; nothing if it is the same.
    #[inline]
    #[must_use]
    pub fn translate_op(self, op: &Op) -> Option<Op> {
        let mut op = (self.0 > 0 && op.sets_expiry()).then(|| op.clone())?;
        match &mut op {
            Op::Put { expiry, .. } => self.translate_expiry(expiry),
            Op::Txn(txn) => self.translate_txn(txn),
            _ => {}
        }
        Some(op)
    }

    /// Converts the expiry times of a reply to cluster time.
    #[inline]
    pub fn translate_reply(self, reply: &mut Reply) {
        if self.0 == 0 {
            return;
        }
        match reply {
            Reply::Found(item) => self.translate_item(item),
            Reply::Page(items, _) => items.iter_mut().for_each(|item| self.translate_item(item)),
            Reply::Txn(answer) => self.translate_answer(answer),
            Reply::Batch(replies) => replies.iter_mut().for_each(|one| self.translate_reply(one)),
            // Batches are converted as they are read.
            Reply::Missing(_)
            | Reply::Written { .. }
            | Reply::Count(_)
            | Reply::Feed(_)
            | Reply::Dump(_) => {}
        }
    }

    /// Converts the expiry times of stored records.
    #[must_use]
    pub fn to_cluster_time(self, batch: WriteBatch) -> WriteBatch {
        if self.0 == 0 {
            return batch;
        }
        let translated = batch.ops().map(|mut op| {
            if let BatchOpKind::Put { header, .. } = &mut op.kind {
                self.translate_header(header);
            }
            op
        });
        translated.collect()
    }

    /// Converts an expiry time, of which zero means never.
    pub(crate) const fn to_log_time(self, expire_ms: u64) -> u64 {
        if expire_ms == 0 { 0 } else { expire_ms.saturating_add(self.0) }
    }

    pub(crate) fn translate_txn(self, txn: &mut Txn) {
        for step in txn.then.iter_mut().chain(&mut txn.otherwise) {
            match &mut step.action {
                Action::Put { expiry: Some(expiry), .. } | Action::Expire { expiry, .. } => {
                    self.translate_expiry(expiry);
                }
                Action::Txn(inner) => self.translate_txn(inner),
                _ => {}
            }
        }
    }

    const fn translate_expiry(self, expiry: &mut Expiry) {
        if let Expiry::At(time_ms) = expiry {
            *time_ms = time_ms.saturating_add(self.0);
        }
    }

    pub(crate) fn translate_answer(self, answer: &mut Answer) {
        for done in &mut answer.steps {
            if let Some(item) = &mut done.previous {
                self.translate_item(item);
            }
            if let Output::Txn(inner) = &mut done.output {
                self.translate_answer(inner);
            }
        }
    }

    fn translate_item(self, item: &mut Item) {
        self.translate_header(&mut item.header);
    }

    fn translate_header(self, header: &mut Header) {
        // Zero means never.
        if header.expire_ms > 0 {
            header.expire_ms = header.expire_ms.saturating_sub(self.0).max(1);
        }
    }
}
