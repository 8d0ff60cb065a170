//! Tests of user management: authorization, immediate effect and auditing.

use axum::http::StatusCode;
use kvorum_auth::testing::{World, basic};
use serde_json::{Value, json};

use super::super::tests::page_with_users;
use kvorum_api::http::testing::{Answer, Page};

/// Asks as a user whose password is "password" unless the name says otherwise.
async fn ask(page: &Page, who: &str, method: &str, uri: &str, body: Value) -> Answer {
    let (user, password) = who.split_once(':').unwrap_or((who, "password"));
    let authorization = basic(user, password);
    let headers = [("authorization", &*authorization)];
    page.send(method, uri, &headers, body.to_string()).await
}

async fn status(page: &Page, who: &str, method: &str, uri: &str, body: Value) -> StatusCode {
    ask(page, who, method, uri, body).await.status
}

const OWN: &str = "/v1/keyspaces/default/keys/ann:1";
const OTHER: &str = "/v1/keyspaces/default/keys/bob:1";

#[tokio::test]
async fn added_user_logs_in_immediately_with_roles() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let new = json!({ "roles": ["ann"], "password": "new secret" });
    let added = ask(&page, "admin", "PUT", "/v1/users/eva", new.clone()).await;
    assert_eq!(added.status, StatusCode::OK);
    let users = added.json()["users"].clone();
    let eva = users.as_array().unwrap().iter().find(|user| user["name"] == "eva").unwrap();
    let expected = json!({
        "name": "eva", "roles": ["ann"], "disabled": false, "logins": ["password", "token"],
    });
    assert_eq!(*eva, expected);
    let value = || json!({ "value": "v" });
    let eva = basic("eva", "new secret");
    let json = [("authorization", &*eva), ("content-type", "application/json")];
    for (uri, expected) in [(OWN, StatusCode::OK), (OTHER, StatusCode::FORBIDDEN)] {
        assert_eq!(page.send("PUT", uri, &json, value().to_string()).await.status, expected);
    }
    let again = status(&page, "admin", "PUT", "/v1/users/eva", new).await;
    assert_eq!(again, StatusCode::CONFLICT);

    let password = json!({ "password": "newer" });
    let changed = status(&page, "admin", "PUT", "/v1/users/eva/password", password).await;
    assert_eq!(changed, StatusCode::OK);
    assert_eq!(status(&page, "eva:new secret", "GET", OWN, json!(null)).await.as_u16(), 401);
    assert_eq!(status(&page, "eva:newer", "GET", OWN, json!(null)).await, StatusCode::OK);
    let roles = json!({ "roles": ["metrics"] });
    assert_eq!(status(&page, "admin", "PUT", "/v1/users/eva/roles", roles).await, StatusCode::OK);
    assert_eq!(status(&page, "eva:newer", "GET", OWN, json!(null)).await, StatusCode::FORBIDDEN);
    let removed = status(&page, "admin", "DELETE", "/v1/users/eva", json!(null)).await;
    assert_eq!(removed, StatusCode::OK);
    assert_eq!(status(&page, "eva:newer", "GET", OWN, json!(null)).await.as_u16(), 401);

    let record = world.record();
    for told in [
        r#""users_changed","user":"admin","detail":"user eva was added with the roles [\"ann\"]""#,
        "user eva has another password",
        r#"user eva has the roles [\"metrics\"] now"#,
        "user eva was removed",
    ] {
        assert!(record.contains(told), "{told}\n{record}");
    }
    for secret in ["new secret", "newer", "argon2id"] {
        assert!(!record.contains(secret), "{secret}\n{record}");
    }
}

#[tokio::test]
async fn listing_users_requires_full_permissions() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let operator = json!({ "roles": ["operator"], "password": "password" });
    let added = status(&page, "admin", "PUT", "/v1/users/op", operator).await;
    assert_eq!(added, StatusCode::OK);
    for (user, may) in [("admin", true), ("op", false), ("ann", false)] {
        let who = ask(&page, user, "GET", "/v1/whoami", json!(null)).await.json();
        assert_eq!(
            json!([who["user"], who["may_administer"], who["may_change_users"]]),
            json!([user, user != "ann", may])
        );
        let expected = if may { StatusCode::OK } else { StatusCode::FORBIDDEN };
        assert_eq!(status(&page, user, "GET", "/v1/users", json!(null)).await, expected);
    }
    let admin = json!({ "roles": ["admin"] });
    let raised = status(&page, "op", "PUT", "/v1/users/op/roles", admin).await;
    assert_eq!(raised, StatusCode::FORBIDDEN, "an operator could read all data by this");
    let listed = ask(&page, "admin", "GET", "/v1/users", json!(null)).await;
    assert!(!String::from_utf8_lossy(&listed.body).contains("argon2id"));
    let grants = &listed.json()["roles"][1]["grants"][0];
    let verbs = ["read", "write", "delete", "scan", "txn"];
    assert_eq!(*grants, json!({ "keyspaces": "*", "prefix": "ann:", "verbs": verbs }));
}

#[tokio::test]
async fn rejected_change_gives_reason_and_changes_nothing() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let before = std::fs::read_to_string(world.file()).unwrap();
    for (method, uri, body, code, why) in [
        ("PUT", "/v1/users/eva", json!({ "roles": ["x"] }), 400, "there is no role"),
        ("PUT", "/v1/users/e%20va", json!({ "roles": [] }), 400, "a name has"),
        ("PUT", "/v1/users/eva", json!({ "roles": [], "password": "" }), 400, "1 to 512 bytes"),
        ("PUT", "/v1/users/eva", json!({ "role": "admin" }), 400, "role"),
        ("PUT", "/v1/users/eva/roles", json!({ "roles": [] }), 404, "there is no user eva"),
        ("DELETE", "/v1/users/eva", json!(null), 404, "there is no user eva"),
        ("DELETE", "/v1/users/admin", json!(null), 400, "only somebody else"),
        ("PUT", "/v1/users/admin/roles", json!({ "roles": ["operator"] }), 400, "somebody else"),
        ("POST", "/v1/users/eva/tokens", json!({ "ttl_s": 60 }), 404, "no such user"),
        ("POST", "/v1/users/ann/tokens", json!({ "ttl_s": 0 }), 400, "ttl_s is 0"),
    ] {
        let answer = ask(&page, "admin", method, uri, body).await;
        let detail = answer.json()["detail"].as_str().unwrap().to_owned();
        assert_eq!(answer.status.as_u16(), code, "{method} {uri}: {detail}");
        assert!(detail.contains(why), "{detail}");
    }
    assert_eq!(std::fs::read_to_string(world.file()).unwrap(), before);
    let open = super::super::tests::page();
    assert_eq!(open.get("/v1/users").await.status, StatusCode::CONFLICT);
    let who = open.get("/v1/whoami").await.json();
    assert_eq!(json!([who["may_administer"], who["may_change_users"]]), json!([true, false]));
}

#[tokio::test]
async fn a_token_works_until_it_is_revoked() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let issued = ask(&page, "admin", "POST", "/v1/users/ann/tokens", json!({ "ttl_s": 60 })).await;
    let issued = issued.json();
    let bearer = format!("Bearer {}", issued["token"].as_str().unwrap());
    let whoami = async || page.send("GET", "/v1/whoami", &[("authorization", &bearer)], "").await;
    assert_eq!(whoami().await.json()["user"], "ann");
    let id = issued["id"].as_str().unwrap().to_owned();
    let uri = format!("/v1/tokens/{id}?until_s={}", issued["until_s"]);
    assert_eq!(status(&page, "admin", "DELETE", &uri, json!(null)).await, StatusCode::OK);
    assert_eq!(whoami().await.status, StatusCode::UNAUTHORIZED);
    // Whoever knows the users keeps the record open.
    drop(page);
    let record = world.record();
    assert!(record.contains(&format!("token {id} was issued for user ann")), "{record}");
    assert!(record.contains(&format!("token {id} was revoked")) && !record.contains("eyJ"));
}

#[tokio::test]
async fn grants_and_roles_are_added_and_revoked() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let grant = json!({ "keyspaces": "*", "prefix": "bob:", "verbs": ["read"] });
    let revoke = "/v1/roles/bob/grants?keyspaces=*&prefix=bob:&verbs=read";
    for (method, uri, body, expected, read) in [
        ("PUT", "/v1/roles/bob", json!({ "grants": [] }), 200, 403),
        ("PUT", "/v1/users/ann/roles/bob", json!(null), 200, 403),
        ("POST", "/v1/roles/bob/grants", grant.clone(), 200, 404),
        ("DELETE", "/v1/roles/bob", json!(null), 400, 404),
        ("DELETE", revoke, json!(null), 200, 403),
        ("DELETE", revoke, json!(null), 404, 403),
        ("POST", "/v1/roles/bob/grants", grant, 200, 404),
        ("DELETE", "/v1/users/ann/roles/bob", json!(null), 200, 403),
        ("DELETE", "/v1/roles/bob", json!(null), 200, 403),
    ] {
        assert_eq!(
            status(&page, "operator", method, uri, body.clone()).await,
            403,
            "{method} {uri}"
        );
        assert_eq!(status(&page, "admin", method, uri, body).await, expected, "{method} {uri}");
        assert_eq!(status(&page, "ann", "GET", OTHER, json!(null)).await, read, "{method} {uri}");
    }
}

#[tokio::test]
async fn token_revocation_covers_user_and_is_idempotent() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let issued = ask(&page, "admin", "POST", "/v1/users/ann/tokens", json!({ "ttl_s": 60 })).await;
    let bearer = format!("Bearer {}", issued.json()["token"].as_str().unwrap());
    assert_eq!(status(&page, "admin", "DELETE", "/v1/users/ann/tokens", json!(null)).await, 200);
    let answer = page.send("GET", "/v1/whoami", &[("authorization", &bearer)], "").await;
    assert_eq!(answer.status, StatusCode::UNAUTHORIZED);
    for _ in 0..2 {
        assert_eq!(status(&page, "admin", "DELETE", "/v1/tokens/1", json!(null)).await, 200);
    }
}

#[tokio::test]
async fn disabled_user_can_be_enabled_but_not_oneself_disabled() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    for (method, expected) in [("PUT", 401), ("DELETE", 404)] {
        assert_eq!(
            status(&page, "admin", method, "/v1/users/ann/disabled", json!(null)).await,
            200
        );
        assert_eq!(status(&page, "ann", "GET", OWN, json!(null)).await, expected);
    }
    assert_eq!(status(&page, "admin", "PUT", "/v1/users/admin/disabled", json!(null)).await, 400);
}

#[tokio::test]
async fn only_a_genuine_token_is_reported_as_revoked() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let issued = ask(&page, "admin", "POST", "/v1/users/ann/tokens", json!({ "ttl_s": 60 })).await;
    let token = issued.json()["token"].as_str().unwrap().to_owned();
    let bearer = format!("Bearer {token}");
    for (given, answer, login) in
        [("ann", 400, 200), (&token[..token.len() - 9], 400, 200), (&token, 200, 401)]
    {
        let body = json!({ "token": given });
        assert_eq!(status(&page, "admin", "POST", "/v1/revocations", body).await, answer);
        let who = page.send("GET", "/v1/whoami", &[("authorization", &bearer)], "").await;
        assert_eq!(who.status, login, "{given}");
    }
}

#[tokio::test]
async fn query_names_what_browsers_cannot_put_in_a_path() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let new = || json!({ "roles": [] });
    for uri in ["/v1/users/-?user=..", "/v1/users/-"] {
        assert_eq!(status(&page, "admin", "PUT", uri, new()).await, 200);
    }
    let policy = world.authenticator.policy();
    assert!(policy.user("..").is_some() && policy.user("-").is_some());
    // Routes that check their parameters take it too, but only beside the placeholder.
    for (key, expected) in [("-?key=.", 404), ("k?key=.", 400)] {
        let uri = format!("/v1/keyspaces/default/keys/{key}");
        assert_eq!(status(&page, "admin", "GET", &uri, json!(null)).await, expected);
    }
}
