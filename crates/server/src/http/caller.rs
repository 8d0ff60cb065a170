//! The caller's own login: `/v1/whoami`, `/v1/logout`.

use axum::Json;
use axum::extract::State;
use axum::http::{Extensions, HeaderMap};
use kvorum_auth::{Author, Credentials, Privilege, RoleGrant};
use kvorum_core::{CHANNELS, Grant, Identity, Layout, Verbs};

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::problem::Problem;

pub fn routes(api: Api) -> Api {
    let who = Doc::new("The authenticated user, and what they may do.")
        .answers::<body::Caller>("application/json");
    let out = Doc::new("End the caller's sessions of the admin UI on all nodes.");
    api.route(Verb::Get, "/v1/whoami", Privilege::User, whoami, &who).route(
        Verb::Post,
        "/v1/logout",
        Privilege::User,
        log_out,
        &out,
    )
}

async fn whoami(
    State(app): State<App>,
    Caller(identity): Caller,
    headers: HeaderMap,
    extensions: Extensions,
) -> Json<body::Caller> {
    let authenticator = app.authenticator();
    let may = |privilege: Privilege| privilege.check(&identity, "").is_ok();
    let login = match Credentials::of_request(&headers, &extensions) {
        _ if !authenticator.is_required() => "none",
        Credentials::None => "none",
        Credentials::Password { .. } => "password",
        Credentials::Bearer(_) => "token",
        Credentials::Certified(_) => "certificate",
    };
    let keyspaces = |layout: &Layout| {
        let published = layout.keyspaces().iter().filter(|one| !one.is_staging());
        let granted = published.map(|one| (one.name.clone(), grants(&identity, &one.name)));
        granted.filter(|(_, grants)| !grants.is_empty()).collect()
    };
    Json(body::Caller {
        channels: grants(&identity, CHANNELS),
        keyspaces: app.data().layout().ok().map(|layout| keyspaces(&layout)),
        login,
        may_administer: may(Privilege::Admin),
        may_change_users: may(Privilege::Everything) && authenticator.is_required(),
        may_see_metrics: may(Privilege::Metrics),
        session: authenticator.session(&identity),
        user: identity.user().map(str::to_owned),
    })
}

/// The grants of a user that apply to a keyspace.
fn grants(identity: &Identity, keyspace: &str) -> Vec<body::KeyGrant> {
    let Some(permissions) = identity.permissions() else {
        let verbs = Verbs::NAMES.map(str::to_owned).into();
        return vec![body::KeyGrant { prefix: String::new(), verbs }];
    };
    let describe = |grant: &Grant| {
        let RoleGrant { prefix, verbs, .. } = grant.into();
        body::KeyGrant { prefix, verbs }
    };
    permissions.grants().iter().filter(|grant| grant.covers(keyspace)).map(describe).collect()
}

async fn log_out(State(app): State<App>, author: Author) -> Result<(), Problem> {
    Ok(app.authenticator().log_out(author).await?)
}

#[cfg(test)]
mod tests {
    use kvorum_auth::testing::{World, basic};
    use serde_json::json;

    use super::super::tests::{page, page_with_users};

    #[tokio::test]
    async fn whoami_lists_grants_by_keyspace() {
        let world = World::new();
        let secured = page_with_users(&world.authenticator);
        let ann = basic("ann", "password");
        let who = secured.send("GET", "/v1/whoami", &[("authorization", &ann)], "").await.json();
        assert_eq!((&who["login"], &who["may_see_metrics"]), (&json!("password"), &json!(false)));
        assert_eq!(who["keyspaces"]["default"][0]["prefix"], "ann:");
        let who = page().get("/v1/whoami").await.json();
        assert_eq!((&who["login"], &who["user"]), (&json!("none"), &json!(null)));
        assert_eq!(who["keyspaces"]["eventual"][0]["verbs"].as_array().map(Vec::len), Some(7));
    }

    #[tokio::test]
    async fn logout_ends_only_earlier_sessions_of_its_user() {
        let world = World::new();
        let page = page_with_users(&world.authenticator);
        let log_in = async |user| {
            let headers = [("authorization", &*basic(user, "password"))];
            page.send("GET", "/v1/whoami", &headers, "").await.json()["session"].to_string()
        };
        let ask = async |user, session: &str, method, uri| {
            let login = basic(user, "password");
            let headers = [("authorization", &*login), ("kvorum-session", session)];
            page.send(method, uri, &headers, "").await.status.as_u16()
        };
        let admin = log_in("admin").await;
        // Several logouts within a second each end a session.
        for _ in 0..3 {
            let ann = log_in("ann").await;
            assert_eq!(ask("ann", &ann, "GET", "/v1/nodes").await, 200);
            assert_eq!(ask("ann", &ann, "POST", "/v1/logout").await, 200);
            assert_eq!(ask("ann", &ann, "GET", "/v1/nodes").await, 401);
        }
        assert_eq!(ask("ann", "soon", "GET", "/v1/nodes").await, 401);
        assert_eq!(ask("admin", &admin, "GET", "/v1/nodes").await, 200);
        let policy = world.authenticator.policy();
        assert_eq!(policy.revoked().filter(|(id, _)| id.contains("sessions")).count(), 1);
    }
}
