//! `kvorum.v1.Users`.

use std::time::Duration;

use kvorum_auth::{Authenticator, RoleGrant, UsersChange};
use kvorum_core::{Error, Outcome};
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::change_users_request::Change;
use kvorum_proto::kvorum::v1::users_server::Users;
use tonic::{Request, Response};

use super::RpcResult;
use super::caller::Gate;
use super::status::{refuse, refuse_users};

/// The longest wait for the metadata quorum, after which a client should try another node.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// The service.
#[derive(Debug)]
pub struct UsersService {
    gate: Gate,
    authenticator: Authenticator,
}

impl UsersService {
    pub const fn new(gate: Gate, authenticator: Authenticator) -> UsersService {
        UsersService { gate, authenticator }
    }

    /// Reads the committed users, and returns whether a quorum answered in time.
    async fn reaches_quorum(&self, timeout_ms: u32) -> bool {
        let limit = match timeout_ms {
            0 => QUORUM_TIMEOUT,
            _ => QUORUM_TIMEOUT.min(Duration::from_millis(timeout_ms.into())),
        };
        matches!(tokio::time::timeout(limit, self.authenticator.read_users()).await, Ok(Ok(())))
    }
}

#[tonic::async_trait]
impl Users for UsersService {
    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> RpcResult<v1::ListUsersResponse> {
        self.authenticator.users_file().map_err(refuse_users)?;
        let stale = !self.reaches_quorum(request.into_inner().quorum_timeout_ms).await;
        let policy = self.authenticator.policy();
        let users = policy.users().map(|(name, user)| v1::User {
            name: name.to_owned(),
            roles: user.roles.clone(),
            disabled: user.disabled,
            has_password: !user.passwords.is_empty(),
        });
        let roles = policy.roles().map(|(name, permissions)| v1::Role {
            name: name.to_owned(),
            grants: permissions.grants().iter().map(RoleGrant::from).map(wire_grant).collect(),
        });
        Ok(Response::new(v1::ListUsersResponse {
            users: users.collect(),
            roles: roles.collect(),
            stale,
        }))
    }

    async fn change_users(
        &self,
        request: Request<v1::ChangeUsersRequest>,
    ) -> RpcResult<v1::ChangeUsersResponse> {
        let author = self.gate.author(&request).map_err(refuse)?;
        let v1::ChangeUsersRequest { quorum_timeout_ms, change } = request.into_inner();
        self.authenticator.users_file().map_err(refuse_users)?;
        let change = users_change(change).map_err(refuse)?;
        // A client that ran into its own deadline instead could not tell that nothing was executed.
        if !self.reaches_quorum(quorum_timeout_ms).await {
            let why = "it reaches no quorum of the metadata group, which holds the users";
            return Err(refuse(Error::NotServing(why.into())));
        }
        let description = change.to_string();
        self.authenticator.apply(author, change).await.map_err(refuse_users)?;
        Ok(Response::new(v1::ChangeUsersResponse { description }))
    }

    async fn issue_token(
        &self,
        request: Request<v1::IssueTokenRequest>,
    ) -> RpcResult<v1::IssueTokenResponse> {
        let author = self.gate.author(&request).map_err(refuse)?;
        let v1::IssueTokenRequest { user, ttl_s } = request.into_inner();
        let issued = self.authenticator.issue_token(&author, &user, ttl_s).await;
        let (token, claims) = issued.map_err(refuse_users)?;
        let id = claims.jti.unwrap_or_default();
        Ok(Response::new(v1::IssueTokenResponse { token, id, until_s: claims.exp }))
    }
}

fn users_change(change: Option<Change>) -> Outcome<UsersChange> {
    let missing = || Error::invalid("the request names no change that this node knows");
    let required = |grant: Option<v1::Grant>| {
        grant.map(role_grant).ok_or_else(|| Error::invalid("the request has no grant"))
    };
    Ok(match change.ok_or_else(missing)? {
        Change::AddUser(v1::NewUser { name, password, roles }) => {
            UsersChange::AddUser { user: name, password, roles }
        }
        Change::SetPassword(v1::NewPassword { user, password }) => {
            UsersChange::SetPassword { user, password }
        }
        Change::AddPassword(v1::NewPassword { user, password }) => {
            UsersChange::AddPassword { user, password }
        }
        Change::DropOldPassword(user) => UsersChange::DropOldPassword(user),
        Change::SetRoles(held) => UsersChange::SetRoles(held.user, held.roles),
        Change::GrantRoles(held) => UsersChange::GrantRoles(held.user, held.roles),
        Change::RevokeRoles(held) => UsersChange::RevokeRoles(held.user, held.roles),
        Change::RemoveUser(user) => UsersChange::RemoveUser(user),
        Change::AddRole(role) => {
            UsersChange::AddRole(role.name, role.grants.into_iter().map(role_grant).collect())
        }
        Change::Grant(named) => UsersChange::Grant(named.role, required(named.grant)?),
        Change::Revoke(named) => UsersChange::Revoke(named.role, required(named.grant)?),
        Change::RemoveRole(role) => UsersChange::RemoveRole(role),
        Change::RevokeToken(v1::RevokedToken { id, until_s }) => {
            UsersChange::RevokeToken { id, until_s }
        }
        Change::RevokeTokensOf(user) => UsersChange::RevokeTokensOf(user),
    })
}

fn role_grant(v1::Grant { keyspaces, prefix, verbs }: v1::Grant) -> RoleGrant {
    RoleGrant { keyspaces, prefix, verbs }
}

fn wire_grant(RoleGrant { keyspaces, prefix, verbs }: RoleGrant) -> v1::Grant {
    v1::Grant { keyspaces, prefix, verbs }
}
