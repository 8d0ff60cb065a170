//! The sessions of the admin UI, which a logout ends on all nodes.
//!
//! A page sends its credentials with every request, and with them the session number that it got at
//! its login. A logout raises the user's number. It is stored as the revocation of a user that cannot
//! exist, so it is replicated, merged and compacted like one, and takes one entry per user.

use kvorum_core::Identity;

use super::{Authenticator, Author, UsersError};

impl Authenticator {
    /// The number of a session that begins now. Sessions with a lower one have ended.
    #[must_use]
    pub fn session(&self, identity: &Identity) -> u64 {
        let user = identity.user().unwrap_or_default();
        self.policy().revoked_until_s(&sessions_of(user)).unwrap_or_default()
    }

    /// Ends all sessions of the author. Its credentials stay valid.
    ///
    /// # Errors
    /// As [`Authenticator::change_users`].
    pub async fn log_out(&self, author: Author) -> Result<(), UsersError> {
        let user = author.identity.user().unwrap_or_default();
        let what = format!("user {user} logged out");
        let sessions = sessions_of(user);
        self.change_users(author, what, move |editor| editor.revoke_tokens_of(&sessions)).await
    }
}

/// No user name has a blank.
fn sessions_of(user: &str) -> String {
    format!("sessions of {user}")
}
