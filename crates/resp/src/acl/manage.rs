//! ACL SETUSER and DELUSER: changes of the cluster's users, made off the shard thread.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use kvorum_auth::{Authenticator, Author, Editor, UsersError};
use kvorum_core::{Executed, Frame, Outcome, Reply};
use tokio::sync::Semaphore;

use super::require_users;
use super::setuser::{Request, Update};
use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// Bounds the threads that changes take from the pool that also verifies passwords.
static THREADS: Semaphore = Semaphore::const_new(8);

/// `ACL SETUSER name [rule …]`
pub(crate) fn setuser(call: &mut Call<'_, '_>) -> Handled {
    require_users(call)?;
    let request = Request::parse(call.arg(2), call.args_from(3))?;
    let now_ms = call.calls.now().wall_ms.cast_signed();
    offload(call, async move |authenticator, author| {
        let what = request.to_string();
        let update = Update::prepare(request, &authenticator, &author).await?;
        let change = move |editor: &mut Editor| update.apply(editor, now_ms);
        authenticator.change_users(author, what, change).await.map_err(failure)?;
        Ok(Frame::OK)
    })
}

/// `ACL DELUSER name [name …]`: replies with the number of users that existed.
pub(crate) fn deluser(call: &mut Call<'_, '_>) -> Handled {
    require_users(call)?;
    let mut names: BTreeSet<String> = call.args_from(2).iter().map(Arg::text).collect();
    offload(call, async move |authenticator, author| {
        authenticator.read_users().await?;
        let policy = authenticator.policy();
        names.retain(|name| policy.user(name).is_some());
        if names.is_empty() {
            return Ok(Frame::count(0));
        }
        let users = Vec::from_iter(names.iter().cloned()).join(" ");
        let what = format!("ACL DELUSER {users}");
        let removed = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&removed);
        let change = move |editor: &mut Editor| {
            // A concurrent change may have removed some. The attempt that is committed counts last.
            let policy = editor.policy()?;
            let mut present = names.iter().filter(|name| policy.user(name).is_some());
            count.store(present.clone().count() as u64, Ordering::Relaxed);
            present.try_for_each(|name| editor.remove_user(name))
        };
        authenticator.change_users(author, what, change).await.map_err(failure)?;
        Ok(Frame::count(removed.load(Ordering::Relaxed)))
    })
}

/// The reply to a change that has failed.
pub(super) fn failure(error: UsersError) -> ErrorReply {
    match error {
        UsersError::Commit(error) => error.into(),
        error if error.executed() == Executed::No => {
            ErrorReply::err(format!("{error}; nothing was executed"))
        }
        error => ErrorReply::new("TIMEOUT", format!("{error}; the outcome is unknown")),
    }
}

/// Runs a change on a thread and runtime of its own, since it parses all users and writes a file. The
/// commands after it wait.
fn offload<F>(
    call: &mut Call<'_, '_>,
    change: impl FnOnce(Authenticator, Author) -> F + Send + 'static,
) -> Handled
where
    F: Future<Output = Result<Frame, ErrorReply>>,
{
    let principal = &mut *call.calls.principal;
    let authenticator = principal.authenticator.clone();
    let author = principal.author();
    let outcome = Arc::new(OnceLock::new());
    let job = PendingChange(Arc::clone(&outcome));
    principal.offloaded_task = Some(Box::pin(async move {
        let permit = THREADS.acquire().await;
        let changed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let runtime = runtime
                .map_err(|error| ErrorReply::err(format!("{error}; nothing was executed")))?;
            let changed = runtime.block_on(change(authenticator, author));
            // One of its threads may still wait for the lock on the users file.
            runtime.shutdown_background();
            changed
        });
        let changed = changed.await.unwrap_or_else(|_| Err(failure(UsersError::Lost)));
        outcome.get_or_init(|| changed);
    }));
    Ok(Step::Barrier(Box::new(job)))
}

/// A command that waits for its change.
struct PendingChange(Arc<OnceLock<Result<Frame, ErrorReply>>>);

impl Job for PendingChange {
    /// It makes no calls.
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        finish.frame(self.0.get().cloned().ok_or_else(ErrorReply::incomplete)??);
        Ok(())
    }
}
