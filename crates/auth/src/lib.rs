//! Who may do what: users, roles, passwords, tokens, and the record of what was refused.
//!
//! - [`Policy`]: users and roles as their file says, compiled to [`kvorum_core::Permissions`].
//! - [`Editor`]: changes that file and leaves it whole whatever happens meanwhile.
//! - [`password`]: argon2id, and a short memory of passwords that were right.
//! - [`Tokens`]: JSON Web Tokens, with one algorithm for each key.
//! - [`RateLimit`]: how much a user may ask for per second.
//! - [`audit`]: the log that shows whether somebody has changed it.
//!
//! What clients show is turned into credentials elsewhere, and nothing here waits for a network.
//!
//! **Invariant:** whatever no role allows is refused.
//!
//! **Invariant:** no password, token or key appears in an error, a log or the output of `Debug`.

pub mod audit;
mod editor;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(clippy::expect_used)]
pub mod fuzzing;
pub mod password;
mod policy;
mod rate_limit;
mod tokens;

pub use editor::{EditError, Editor, RoleGrant};
pub use policy::{Denied, Fault, Login, Policy, User};
pub use rate_limit::{Place, RateLimit};
pub use tokens::{
    Audience, ClaimNames, Claims, KeySet, LEAST_SECRET, TokenError, Tokens, issue, peek,
    unexpiring_user,
};
