//! Reads of the first bytes of a string.

use kvorum_core::{Action, Identity, Op, Outcome, Reply, Step, Txn};

use super::{Call, Data, Lookup, answer};

impl Data {
    /// Runs a get, and returns at least the first `len` bytes of the value. The header tells the whole length.
    ///
    /// # Errors
    /// Those of [`Data::run`].
    pub async fn read_prefix(
        &self,
        identity: &Identity,
        call: Call,
        len: usize,
    ) -> Outcome<Lookup> {
        // Only a paged string can be read in part.
        let has_pages = self.require_strong(&call.keyspace, "").is_ok();
        let (Op::Get { key, .. }, true) = (&call.op, has_pages) else {
            return self.run(identity, call).await?.try_into();
        };
        let action = Action::ReadRange { start: 0, end: i64::try_from(len).unwrap_or(-1) };
        let step = Step { key: key.clone(), action, previous: true };
        let mut request = self.request(identity, call)?;
        request.op = Op::Txn(Txn::always(step));
        let Reply::Txn(mut read) = self.backend.run(request).await? else {
            return Err(answer::lost(false));
        };
        let done = read.steps.pop().ok_or_else(|| answer::lost(false))?;
        match done.previous {
            Some(item) => answer::string_only(Reply::Found(item))?.try_into(),
            None if done.existed => Err(answer::lost(false)),
            None => Ok(Lookup::Missing(None)),
        }
    }
}
