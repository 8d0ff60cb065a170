//! Tests that every route and key denies unauthorized callers.

use axum::http::StatusCode;
use kvorum_auth::testing::{World, basic};
use serde_json::json;

use crate::http::tests::page_with_users;
use kvorum_auth::Privilege;

#[tokio::test]
async fn only_health_routes_need_no_permissions() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let admin = basic("admin", "password");
    let document = page.send("GET", "/openapi.json", &[("authorization", &admin)], "").await.json();
    let nobody = basic("nobody", "password");
    let (_, privileges, _) = super::routes(kvorum_api::http::data_routes()).finish(true);
    let mut refused = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys().map(|name| name.to_uppercase()) {
            let uri = path.replace("{ks}", "default").replace("{key}", "k");
            let unauthenticated = page.send(&method, &uri, &[], "").await;
            if privileges.of(&method.parse().unwrap(), Some(path)) == Privilege::Nothing {
                assert!(["/healthz", "/livez", "/readyz"].contains(&path.as_str()), "{path}");
                assert_eq!(unauthenticated.status, StatusCode::OK, "{path}");
                continue;
            }
            refused += 1;
            assert_eq!(unauthenticated.status, StatusCode::UNAUTHORIZED, "{method} {path}");
            assert!(unauthenticated.headers.contains_key("www-authenticate"));
            assert_eq!(unauthenticated.json()["executed"], "no");
            let nobody = page.send(&method, &uri, &[("authorization", &nobody)], "").await;
            assert_eq!(nobody.status, StatusCode::FORBIDDEN, "{method} {path}");
            assert_eq!(nobody.json()["executed"], "no");
        }
    }
    assert!(refused > 25);
    assert_eq!(page.get("/nothing").await.status, StatusCode::UNAUTHORIZED);
}

#[test]
fn unrouted_method_needs_same_privilege_as_get() {
    let (_, privileges, _) = super::routes(kvorum_api::http::data_routes()).finish(true);
    let of = |method: &str, path| privileges.of(&method.parse().unwrap(), Some(path));
    assert_eq!(of("HEAD", "/readyz"), Privilege::Nothing);
    assert_eq!(of("HEAD", "/v1/users"), Privilege::Everything);
    assert_eq!(of("HEAD", "/v1/keyspaces"), Privilege::User);
    assert_eq!(of("POST", "/v1/keyspaces"), Privilege::Admin);
    assert_eq!(of("GET", "/v1/cluster/recover"), Privilege::Admin);
}

#[tokio::test]
async fn listing_shows_only_own_keys() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let send = async |user: &str, method: &str, uri: &str, body: serde_json::Value| {
        let authorization = basic(user, "password");
        let headers = [("authorization", &*authorization), ("content-type", "application/json")];
        page.send(method, uri, &headers, body.to_string()).await
    };
    let value = || json!({ "value": "v" });
    for key in ["ann:1", "other:1"] {
        let uri = format!("/v1/keyspaces/default/keys/{key}");
        assert_eq!(send("admin", "PUT", &uri, value()).await.status, StatusCode::OK);
    }
    let listed = send("ann", "GET", "/v1/keyspaces/default/keys?values=true", json!(null)).await;
    let keys = listed.json()["keys"].clone();
    assert_eq!((keys.as_array().unwrap().len(), &keys[0]["key"]), (1, &json!("ann:1")));
}

#[tokio::test]
async fn requests_beyond_user_rate_limit_are_rejected() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let slow = basic("slow", "password");
    let get = async || page.send("GET", "/kv/k", &[("authorization", &slow)], "").await;
    assert_eq!(get().await.status, StatusCode::NOT_FOUND);
    let refused = get().await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.json()["detail"].as_str().unwrap().contains("rate limit"));
}

#[tokio::test]
async fn scan_cursor_leaks_no_forbidden_keys() {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let admin = basic("admin", "password");
    let both = basic("both", "password");
    for key in (0..200).flat_map(|n| ["ann", "bob", "other"].map(|user| format!("{user}:{n}"))) {
        let headers = [("authorization", &*admin), ("content-type", "application/json")];
        let uri = format!("/v1/keyspaces/default/keys/{key}");
        page.send("PUT", &uri, &headers, json!({ "value": "v" }).to_string()).await;
    }
    let mut seen = 0;
    let mut cursor = String::new();
    loop {
        let uri = format!("/v1/keyspaces/default/keys?limit=1&cursor={cursor}");
        let found = page.send("GET", &uri, &[("authorization", &both)], "").await.json();
        seen += found["keys"].as_array().unwrap().len();
        let Some(next) = found["cursor"].as_str() else { break };
        let place = URL_SAFE_NO_PAD.decode(next).unwrap();
        assert!(!place.windows(4).any(|part| part == b"bob:"), "{place:?}");
        cursor = next.to_owned();
    }
    assert_eq!(seen, 400, "and nothing is passed over");
}

#[tokio::test]
async fn xhr_request_gets_only_bearer_challenge() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let schemes = async |headers: &[(&str, &str)]| {
        let refused = page.send("GET", "/v1/nodes", headers, "").await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED);
        let schemes = refused.headers.get_all("www-authenticate").iter();
        schemes.map(|scheme| scheme.to_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(schemes(&[]).await, ["Basic realm=\"kvorum\"", "Bearer"]);
    assert_eq!(schemes(&[("x-requested-with", "XMLHttpRequest")]).await, ["Bearer"]);
}

#[tokio::test]
async fn cluster_commands_need_admin_and_audit_denials() {
    let world = World::new();
    let page = page_with_users(&world.authenticator);
    let commands = [
        ("POST", "/v1/cluster/nodes/2/drain", "", "drain node 2"),
        ("POST", "/v1/cluster/nodes/2/undrain", "", "undrain node 2"),
        ("POST", "/v1/cluster/nodes/2/remove", "", "remove node 2"),
        ("POST", "/v1/cluster/nodes/2/replace", "", "replace node 2"),
        ("POST", "/v1/cluster/rebalance?dry_run=true", "", "rebalance (dry run)"),
        ("POST", "/rebalance", r#"{"node":"n"}"#, "rebalance: "),
        ("POST", "/v1/cluster/upgrade", "", "upgrade: "),
        ("POST", "/v1/cluster/recover", "", "needs accept_data_loss"),
        ("POST", "/v1/keyspaces", r#"{"name":"a"}"#, "create keyspace a"),
        ("PATCH", "/v1/keyspaces/a", r#"{"rf":2}"#, "alter keyspace a rf=2"),
        ("POST", "/v1/keyspaces/a/split", r#"{"partitions":2}"#, "split keyspace a"),
        ("DELETE", "/v1/keyspaces/a", "", "drop keyspace a"),
    ];
    for (method, uri, body, _) in commands {
        for user in ["ann", "admin"] {
            let login = basic(user, "password");
            let answer = page.send(method, uri, &[("authorization", &login)], body).await;
            assert_eq!(answer.status == StatusCode::FORBIDDEN, user == "ann", "{user}: {uri}");
        }
    }
    drop(page);
    let log = world.record();
    assert_eq!(log.matches("\"ann\"").count(), commands.len(), "{log}");
    for (.., entry) in commands {
        assert!(log.contains(entry), "{entry}: {log}");
    }
}
