//! Users, roles and tokens: `/v1/users`, `/v1/tokens`, `/v1/whoami`.

use std::convert::Infallible;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Json;
use axum::extract::{FromRequestParts, State};
use http::request::Parts;
use kvorum_auth::{Author, Editor, Privilege, User, client_of};
use kvorum_core::{Error, Permissions};
use schemars::JsonSchema;
use serde::Deserialize;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::payload::Payload;
use super::problem::Problem;
use super::uri::{Path, Query};

/// The longest time that a token is valid, in seconds: a year.
const LONGEST_TTL_S: u64 = 366 * 86_400;

pub fn routes(api: Api) -> Api {
    let json = "application/json";
    let answers = |text| Doc::new(text).answers::<body::Users>(json);
    let who = Doc::new(
        "The authenticated user, and whether they may administer the cluster and its users.",
    )
    .answers::<body::Caller>(json);
    let list = answers("The users and roles of the cluster.");
    let add = answers("Add a user.").takes::<NewUser>(json);
    let password = answers("Set a user's password.").takes::<NewPassword>(json);
    let roles = answers("Set a user's roles.").takes::<NewRoles>(json);
    let remove = answers("Remove a user.");
    let issue = Doc::new("Issue a token for a user; it is shown only once.")
        .takes::<NewToken>(json)
        .answers::<body::Token>(json);
    let revoke = answers("Revoke a token by its `jti` claim.")
        .query("until_s", "The token's `exp` claim, after which the revocation is dropped.");
    api.route(Verb::Get, "/v1/whoami", whoami, &who)
        .route(Verb::Get, "/v1/users", list_users, &list)
        .route(Verb::Put, "/v1/users/{user}", add_user, &add)
        .route(Verb::Delete, "/v1/users/{user}", remove_user, &remove)
        .route(Verb::Put, "/v1/users/{user}/password", set_password, &password)
        .route(Verb::Put, "/v1/users/{user}/roles", set_roles, &roles)
        .route(Verb::Post, "/v1/users/{user}/tokens", issue_token, &issue)
        .route(Verb::Delete, "/v1/tokens/{id}", revoke_token, &revoke)
}

impl FromRequestParts<App> for Author {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Author, Infallible> {
        let Caller(identity) = Caller::from_request_parts(parts, app).await?;
        Ok(Author { identity, from: client_of(&parts.extensions) })
    }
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
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRoles {
    roles: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewToken {
    /// Lifetime in seconds.
    ttl_s: u64,
}

async fn whoami(State(app): State<App>, Caller(identity): Caller) -> Json<body::Caller> {
    let may = Privilege::Everything.check(&identity, "").is_ok();
    let may = may && app.authenticator().users_file().is_ok();
    Json(body::Caller {
        user: identity.user().map(str::to_owned),
        may_administer: Privilege::Admin.check(&identity, "").is_ok(),
        may_change_users: may,
    })
}

async fn list_users(State(app): State<App>) -> Result<Json<body::Users>, Problem> {
    let authenticator = app.authenticator();
    let file =
        authenticator.users_file()?.map(|path| path.display().to_string()).unwrap_or_default();
    let (policy, status) = (authenticator.policy(), app.data().status());
    let with_token = authenticator.takes_tokens();
    let with_certificate = status.certificate_until_s.is_some();
    let user = |(name, user): (&str, &User)| {
        let ways = [
            ("password", user.hash.is_some()),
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
        let verbs = grant.verbs.to_string();
        body::Grant {
            keyspaces: grant.keyspaces.to_string(),
            prefix: String::from_utf8_lossy(&grant.prefix).into_owned(),
            verbs: verbs.split_whitespace().map(str::to_owned).collect(),
        }
    });
    body::Role { name: name.to_owned(), grants: grants.collect() }
}

async fn add_user(
    state: State<App>,
    author: Author,
    path: Path,
    payload: Payload,
) -> Result<Json<body::Users>, Problem> {
    let (name, NewUser { roles, password }) = (path.text("user")?, payload.json().await?);
    let what = format!("user {name} was added with the roles {roles:?}");
    let hash = match password {
        Some(password) => Some(state.authenticator().hash(password).await?),
        None => None,
    };
    let change = move |editor: &mut Editor| editor.add_user(&name, hash.as_ref(), &roles);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

async fn set_password(
    state: State<App>,
    author: Author,
    path: Path,
    payload: Payload,
) -> Result<Json<body::Users>, Problem> {
    let (name, NewPassword { password }) = (path.text("user")?, payload.json().await?);
    let what = format!("user {name} has another password");
    let hash = state.authenticator().hash(password).await?;
    let change = move |editor: &mut Editor| editor.set_password(&name, &hash);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

async fn set_roles(
    state: State<App>,
    author: Author,
    path: Path,
    payload: Payload,
) -> Result<Json<body::Users>, Problem> {
    let (name, NewRoles { roles }) = (path.text("user")?, payload.json().await?);
    let what = format!("user {name} has the roles {roles:?} now");
    let change = move |editor: &mut Editor| editor.set_roles(&name, &roles);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

async fn remove_user(
    state: State<App>,
    author: Author,
    path: Path,
) -> Result<Json<body::Users>, Problem> {
    let name = path.text("user")?;
    let what = format!("user {name} was removed");
    let change = move |editor: &mut Editor| editor.remove_user(&name);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

async fn issue_token(
    State(app): State<App>,
    author: Author,
    path: Path,
    payload: Payload,
) -> Result<Json<body::Token>, Problem> {
    let (name, NewToken { ttl_s }) = (path.text("user")?, payload.json().await?);
    if !(1..=LONGEST_TTL_S).contains(&ttl_s) {
        let text = format!("ttl_s is {ttl_s}; a token is valid for 1 to {LONGEST_TTL_S} seconds");
        return Err(Error::invalid(text).into());
    }
    let ttl = Duration::from_secs(ttl_s);
    let (token, claims) = app.authenticator().issue_token(&author, &name, ttl)?;
    Ok(Json(body::Token { token, id: claims.jti, until_s: claims.exp }))
}

async fn revoke_token(
    state: State<App>,
    author: Author,
    path: Path,
    query: Query,
) -> Result<Json<body::Users>, Problem> {
    query.only(&["until_s"])?;
    let id = path.text("id")?;
    // Without its end nobody knows when it may be forgotten.
    let until_s = query.number("until_s")?.unwrap_or(i64::MAX.unsigned_abs());
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let what = format!("token {id} was revoked");
    let change = move |editor: &mut Editor| editor.revoke(&id, until_s, now_s);
    state.authenticator().change_users(author, what, change).await?;
    list_users(state).await
}

#[cfg(test)]
mod tests;
