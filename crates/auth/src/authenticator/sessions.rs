//! The sessions of the admin UI, which a logout ends on all nodes.
//!
//! A page sends its credentials with every request, and with them the session number that it got at
//! its login. A logout raises the user's number, which is stored among the ids of revoked tokens.

use kvorum_core::Identity;

use super::{Authenticator, Author, UsersError, now_s};
use crate::editor::{EditError, Editor};
use crate::policy::Policy;

/// How long a logout is remembered. An open page learns of it within seconds.
const REMEMBERED_S: u64 = 7 * 86_400;

impl Authenticator {
    /// The number of a session that begins now. Sessions with a lower one have ended.
    #[must_use]
    pub fn session(&self, identity: &Identity) -> u64 {
        session(&self.policy(), &prefix(identity))
    }

    /// Ends all sessions of the author. Its credentials stay valid.
    ///
    /// # Errors
    /// As [`Authenticator::change_users`].
    pub async fn log_out(&self, author: Author) -> Result<(), UsersError> {
        let what = format!("user {} logged out", author.identity.user().unwrap_or_default());
        let prefix = prefix(&author.identity);
        self.change_users(author, what, move |editor| end_sessions(editor, &prefix)).await
    }
}

/// What stands before the number in a user's entry.
fn prefix(identity: &Identity) -> String {
    format!("sessions of {:?} before ", identity.user().unwrap_or_default())
}

fn session(policy: &Policy, prefix: &str) -> u64 {
    let numbers = policy.revoked_under(prefix).filter_map(|number| number.parse().ok());
    numbers.max().unwrap_or_default()
}

/// The number follows the clock, so that it still rises after the last entry has been dropped.
fn end_sessions(editor: &mut Editor, prefix: &str) -> Result<(), EditError> {
    let now_s = now_s();
    let next = session(&editor.policy()?, prefix).saturating_add(1).max(now_s);
    editor.drop_revocations(prefix)?;
    editor.revoke(&format!("{prefix}{next}"), now_s + REMEMBERED_S, now_s)
}
