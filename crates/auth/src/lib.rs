//! Authentication, role-based access control (RBAC), rate limits and the audit log.
//!
//! - [`Authenticator`]: the entry point of the front ends; turns [`Credentials`] into a [`Login`].
//! - [`Policy`]: users and roles, compiled to [`kvorum_core::Permissions`].
//! - [`AccessStore`]: the cluster's users, into which each node imports the edits of its file.
//! - [`Editor`]: atomic edits of the users file.
//! - [`UsersChange`]: the changes that the APIs and the CLI offer.
//! - [`UsersRestore`]: the merge of a backup's users.
//! - [`password`]: argon2id hashes, and a short-lived cache of verified passwords.
//! - [`Tokens`]: JSON Web Tokens, with one algorithm per key.
//! - [`RateLimit`]: quotas per user and per address.
//! - [`audit`]: the tamper-evident audit log.
//!
//! **Invariant:** access is denied unless a role grants it.
//!
//! **Invariant:** no password, token or key appears in an error, a log or the output of `Debug`.

mod access;
mod address_limit;
pub mod audit;
mod authenticator;
mod credentials;
mod denials;
mod directory;
mod editor;
mod entries;
mod erasure;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(clippy::expect_used)]
pub mod fuzzing;
mod grant_times;
mod jwks;
mod login_throttle;
pub mod outgoing;
pub mod password;
mod policy;
mod privilege;
mod proxies;
mod rate_limit;
mod restore;
mod tokens;
mod user_revocation;
mod users_change;
mod withheld_roles;

pub use address_limit::AddressLimit;
#[cfg(any(test, feature = "testing"))]
pub use authenticator::testing;
pub use authenticator::{
    Authenticator, Author, HeldToken, LOGIN_TIMEOUT, Logins, Reason, Settings, UnverifiedPassword,
    UsersError,
};
pub use credentials::{Credentials, client_of, on_behalf_of, present_client};
pub use denials::{DenialEntry, DenialGroup, DenialReason, Denials};
pub use directory::{AccessSnapshot, AccessStore, PendingSnapshot};
pub use editor::{EditError, Editor, RoleGrant};
pub use erasure::Erasure;
pub use grant_times::ReadHistory;
pub use jwks::KeySource;
pub use kvorum_tls::UserCertificate;
pub use policy::{Denied, Fault, Login, Policy, User};
pub use privilege::Privilege;
pub use proxies::TrustedProxies;
pub use rate_limit::{ConnectionPermit, RateLimit};
pub use restore::UsersRestore;
pub use tokens::{
    Audience, ClaimNames, Claims, KeySet, MAX_TOKEN_BYTES, MIN_SECRET_BYTES, TokenError, Tokens,
    issue, legacy_claims, peek,
};
pub use users_change::UsersChange;
