//! Users, roles and tokens: `/v1/users`, `/v1/roles`, `/v1/tokens`.

use axum::Json;
use axum::extract::State;
use kvorum_auth::{Author, EditError, Editor, RoleGrant, User, UsersChange, UsersError};
use kvorum_core::{Error, Permissions};
use schemars::JsonSchema;
use serde::Deserialize;

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::body;
use super::payload::Payload;
use super::problem::Problem;
use super::uri::{Path, Query};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::Everything;
    let json = "application/json";
    let answers = |text| Doc::new(text).answers::<body::Users>(json);
    let list = answers("The users and roles of the cluster.");
    let add = answers("Add a user.").takes::<NewUser>(json);
    let password = answers("Set a user's password.").takes::<NewPassword>(json);
    let old = answers("Remove the older of a user's two passwords.");
    let roles = answers("Set a user's roles.").takes::<NewRoles>(json);
    let remove = answers("Remove a user and revoke its tokens.");
    let issue = Doc::new("Issue a token for a user; it is shown only once.")
        .takes::<NewToken>(json)
        .answers::<body::Token>(json);
    let revoke = answers("Revoke a token by its `jti` claim.")
        .query("until_s", "The token's `exp` claim, after which the revocation is dropped.");
    let revoke_all = answers("Revoke all tokens that have been issued to a user.");
    let give = answers("Give a user another role.");
    let take = answers("Take a role from a user.");
    let new_role = answers("Add a role.").takes::<NewRole>(json);
    let old_role = answers("Remove a role that no user has.");
    let grant =
        answers("Give a role more verbs on a keyspace pattern and prefix.").takes::<NewGrant>(json);
    let ungrant = answers("Take verbs from the role's grant with exactly this pattern and prefix.")
        .query("keyspaces", "The keyspace pattern of the grant; required.")
        .query("prefix", "The key prefix of the grant; empty by default.")
        .query("verbs", "Comma-separated; by default the whole grant is removed.");
    let disable = answers("Disable a user, which ends its logins.");
    let enable = answers("Enable a disabled user.");
    let revoke_whole = answers("Verify a token and revoke it.").takes::<WholeToken>(json);
    api.route(Verb::Get, "/v1/users", Everything, list_users, &list)
        .route(Verb::Put, "/v1/users/{user}", Everything, add_user, &add)
        .route(Verb::Delete, "/v1/users/{user}", Everything, remove_user, &remove)
        .route(Verb::Put, "/v1/users/{user}/password", Everything, set_password, &password)
        .route(Verb::Delete, "/v1/users/{user}/old-password", Everything, drop_old_password, &old)
        .route(Verb::Put, "/v1/users/{user}/disabled", Everything, disable_user, &disable)
        .route(Verb::Delete, "/v1/users/{user}/disabled", Everything, enable_user, &enable)
        .route(Verb::Put, "/v1/users/{user}/roles", Everything, set_roles, &roles)
        .route(Verb::Post, "/v1/users/{user}/tokens", Everything, issue_token, &issue)
        .route(Verb::Delete, "/v1/users/{user}/tokens", Everything, revoke_tokens_of, &revoke_all)
        .route(Verb::Put, "/v1/users/{user}/roles/{role}", Everything, grant_role, &give)
        .route(Verb::Delete, "/v1/users/{user}/roles/{role}", Everything, revoke_role, &take)
        .route(Verb::Put, "/v1/roles/{role}", Everything, add_role, &new_role)
        .route(Verb::Delete, "/v1/roles/{role}", Everything, remove_role, &old_role)
        .route(Verb::Post, "/v1/roles/{role}/grants", Everything, add_grant, &grant)
        .route(Verb::Delete, "/v1/roles/{role}/grants", Everything, remove_grant, &ungrant)
        .route(Verb::Delete, "/v1/tokens/{id}", Everything, revoke_token, &revoke)
        .route(Verb::Post, "/v1/revocations", Everything, revoke_whole_token, &revoke_whole)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewUser {
    roles: Vec<String>,
    /// Omit it for a user who logs in only with tokens or certificates.
    password: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
    /// Lets the present password work too, until it is dropped.
    #[serde(default)]
    keep_old: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRoles {
    roles: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRole {
    grants: Vec<NewGrant>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewGrant {
    /// A pattern in which `*` matches any characters.
    keyspaces: String,
    #[serde(default)]
    prefix: String,
    verbs: Vec<String>,
}

impl From<NewGrant> for RoleGrant {
    fn from(NewGrant { keyspaces, prefix, verbs }: NewGrant) -> RoleGrant {
        RoleGrant { keyspaces, prefix, verbs }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewToken {
    /// Lifetime in seconds.
    ttl_s: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WholeToken {
    token: String,
}

/// The response to a change: the users and roles afterwards.
type Listed = Result<Json<body::Users>, Problem>;

async fn list_users(State(app): State<App>) -> Listed {
    let authenticator = app.authenticator();
    let file =
        authenticator.users_file()?.map(|path| path.display().to_string()).unwrap_or_default();
    let policy = authenticator.policy();
    let status = app.data().status();
    let with_token = authenticator.takes_tokens();
    let with_certificate = status.certificate_until_s.is_some();
    let user = |(name, user): (&str, &User)| {
        let ways = [
            ("password", !user.passwords.is_empty()),
            ("old password", user.passwords.len() > 1),
            ("token", with_token),
            ("certificate", with_certificate),
        ];
        let ways = ways.into_iter().filter(|(_, works)| *works).map(|(way, _)| way);
        body::User {
            name: name.to_owned(),
            roles: user.roles.clone(),
            disabled: user.disabled,
            logins: ways.collect(),
        }
    };
    Ok(Json(body::Users {
        node: status.id.get(),
        file,
        digest: authenticator.users_digest(),
        issues_tokens: authenticator.issues_tokens(),
        users: policy.users().map(user).collect(),
        roles: policy.roles().map(role).collect(),
    }))
}

fn role((name, permissions): (&str, &Permissions)) -> body::Role {
    let grants = permissions.grants().iter().map(|grant| {
        let RoleGrant { keyspaces, prefix, verbs } = grant.into();
        body::Grant { keyspaces, prefix, verbs }
    });
    body::Role { name: name.to_owned(), grants: grants.collect() }
}

async fn apply(state: State<App>, author: Author, change: UsersChange) -> Listed {
    state.authenticator().apply(author, change).await?;
    list_users(state).await
}

async fn add_user(state: State<App>, author: Author, path: Path, payload: Payload) -> Listed {
    let user = path.text("user")?;
    let NewUser { roles, password } = payload.json().await?;
    apply(state, author, UsersChange::AddUser { user, password, roles }).await
}

async fn set_password(state: State<App>, author: Author, path: Path, payload: Payload) -> Listed {
    let user = path.text("user")?;
    let change = match payload.json().await? {
        NewPassword { password, keep_old: true } => UsersChange::AddPassword { user, password },
        NewPassword { password, keep_old: false } => UsersChange::SetPassword { user, password },
    };
    apply(state, author, change).await
}

async fn drop_old_password(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::DropOldPassword(path.text("user")?)).await
}

async fn disable_user(state: State<App>, author: Author, path: Path) -> Listed {
    set_disabled(state, author, path.text("user")?, true).await
}

async fn enable_user(state: State<App>, author: Author, path: Path) -> Listed {
    set_disabled(state, author, path.text("user")?, false).await
}

async fn set_disabled(state: State<App>, author: Author, user: String, disabled: bool) -> Listed {
    let what = format!("user {user} was {}", if disabled { "disabled" } else { "enabled" });
    let change = move |editor: &mut Editor| editor.set_disabled(&user, disabled);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

async fn set_roles(state: State<App>, author: Author, path: Path, payload: Payload) -> Listed {
    let user = path.text("user")?;
    let NewRoles { roles } = payload.json().await?;
    apply(state, author, UsersChange::SetRoles(user, roles)).await
}

async fn grant_role(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::GrantRoles(path.text("user")?, vec![path.text("role")?]))
        .await
}

async fn revoke_role(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::RevokeRoles(path.text("user")?, vec![path.text("role")?]))
        .await
}

async fn remove_user(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::RemoveUser(path.text("user")?)).await
}

async fn add_role(state: State<App>, author: Author, path: Path, payload: Payload) -> Listed {
    let role = path.text("role")?;
    let NewRole { grants } = payload.json().await?;
    let grants = grants.into_iter().map(RoleGrant::from).collect();
    apply(state, author, UsersChange::AddRole(role, grants)).await
}

async fn remove_role(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::RemoveRole(path.text("role")?)).await
}

async fn add_grant(state: State<App>, author: Author, path: Path, payload: Payload) -> Listed {
    let role = path.text("role")?;
    let grant: NewGrant = payload.json().await?;
    apply(state, author, UsersChange::Grant(role, grant.into())).await
}

async fn remove_grant(state: State<App>, author: Author, path: Path, query: Query) -> Listed {
    query.only(&["keyspaces", "prefix", "verbs"])?;
    let missing = || Error::invalid("the parameter keyspaces is required");
    let verbs = query.text("verbs")?.map(|verbs| verbs.split(',').map(str::to_owned).collect());
    let grant = RoleGrant {
        keyspaces: query.text("keyspaces")?.ok_or_else(missing)?,
        prefix: query.text("prefix")?.unwrap_or_default(),
        verbs: verbs.unwrap_or_default(),
    };
    apply(state, author, UsersChange::Revoke(path.text("role")?, grant)).await
}

async fn issue_token(
    State(app): State<App>,
    author: Author,
    path: Path,
    payload: Payload,
) -> Result<Json<body::Token>, Problem> {
    let user = path.text("user")?;
    let NewToken { ttl_s } = payload.json().await?;
    let (token, claims) = app.authenticator().issue_token(&author, &user, ttl_s).await?;
    Ok(Json(body::Token { token, id: claims.jti, until_s: claims.exp }))
}

async fn revoke_token(state: State<App>, author: Author, path: Path, query: Query) -> Listed {
    query.only(&["until_s"])?;
    let change =
        UsersChange::RevokeToken { id: path.text("id")?, until_s: query.number("until_s")? };
    revoke(state, author, change).await
}

async fn revoke_whole_token(state: State<App>, author: Author, payload: Payload) -> Listed {
    let WholeToken { token } = payload.json().await?;
    let change = state.authenticator().revocation_of(token.trim()).await?;
    revoke(state, author, change).await
}

async fn revoke(state: State<App>, author: Author, change: UsersChange) -> Listed {
    match state.authenticator().apply(author, change).await {
        // These routes are idempotent.
        Ok(()) | Err(UsersError::Edit(EditError::Exists(_))) => list_users(state).await,
        Err(error) => Err(error.into()),
    }
}

async fn revoke_tokens_of(state: State<App>, author: Author, path: Path) -> Listed {
    apply(state, author, UsersChange::RevokeTokensOf(path.text("user")?)).await
}

#[cfg(test)]
mod tests;
