//! Users whose names come from identity providers, and clients behind a reverse proxy.

use std::fs;

use kvorum_e2e::{Cluster, Plan, http, run_with, until};
use kvorum_proto::kvorum::v1::GetRequest;
use kvorum_proto::kvorum::v1::kv_client::KvClient;
use tonic::Request;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// The password is "password"; its hash is cheap.
const USERS: &str = r#"
[users."ann@example.org"]
password = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4"
roles = ["admin"]
[users."system:serviceaccount:a-namespace-with-a-long-name:an-account-with-a-long-name"]
roles = ["admin"]
"#;
/// `ann@example.org:password` and `ann@example.org:wrong`.
const RIGHT: &str = "Basic YW5uQGV4YW1wbGUub3JnOnBhc3N3b3Jk";
const WRONG: &str = "Basic YW5uQGV4YW1wbGUub3JnOndyb25n";
/// Signed with [`SECRET`], in the shape of Keycloak: no `nbf`, `aud` is "account", `azp` is "kvorum",
/// `email` is "bob@example.org" and `realm_access.roles` has "admin".
const KEYCLOAK: &str = "\
    eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJrdm9ydW0iLCJzdWIiOiI3ZjNhIiwiYXVkIjoiYWNjb3VudCIsImF6cCI6Imt\
    2b3J1bSIsImV4cCI6OTk5OTk5OTk5OSwiZW1haWwiOiJib2JAZXhhbXBsZS5vcmciLCJyZWFsbV9hY2Nlc3MiOnsicm9\
    sZXMiOlsiYWRtaW4iXX19.w8_HujnTliZ0JU_jSz5Z79W6OJTWN5yWZ5hqTwf7OtM";

fn start(plan: Plan) -> Cluster {
    let mut cluster = plan.with("auth", "required").with("jwt_secret", SECRET).prepare();
    let [users, audit] = ["users.toml", "audit.log"].map(|name| cluster.scratch().join(name));
    fs::write(&users, USERS).unwrap();
    let node = cluster.node_mut(1);
    node.set("users_file", users.to_str().unwrap());
    node.set("audit_log", audit.to_str().unwrap());
    node.start();
    node.await_whole();
    cluster
}

fn whoami(cluster: &Cluster, authorization: &str, client: &str) -> http::Response {
    let headers = [("Authorization", authorization), ("X-Forwarded-For", client)];
    http::request(cluster.node(1).ports().http, "GET", "/v1/whoami", &headers, b"").unwrap()
}

#[test]
fn email_addresses_and_service_accounts_are_user_names() {
    let cluster = start(Plan::nodes(1));
    let account = "system:serviceaccount:a-namespace-with-a-long-name:an-account-with-a-long-name";
    for user in ["ann@example.org", account] {
        let (_, token) = run_with(&["token", "issue", user], &[("KVORUM_JWT_SECRET", SECRET)], "");
        assert_eq!(whoami(&cluster, &format!("Bearer {}", token.trim()), "").json()["user"], user);
    }
    for login in ["ann@example.org", "ann@example.org@default"] {
        assert!(cluster.node(1).resp().say(&["AUTH", login, "password"]).is_ok(), "{login}");
    }
}

#[test]
fn refused_token_is_explained_and_claim_mapping_works() {
    let bearer = format!("Bearer {KEYCLOAK}");
    let cluster = start(Plan::nodes(1));
    assert_eq!(whoami(&cluster, &bearer, "").status, 401);
    let reason = r#"token refused: it is for another audience: ["account"]"#;
    until("the log has the reason", || cluster.node(1).log().contains(reason).then_some(()));
    assert!(!cluster.node(1).log().contains(KEYCLOAK));

    let plan = Plan::nodes(1).with("jwt_user_claim", "email").with("jwt_audience_claim", "azp");
    let cluster = start(plan.with("jwt_roles_claim", "realm_access.roles"));
    let caller = whoami(&cluster, &bearer, "").json();
    assert!(caller["user"] == "bob@example.org" && caller["may_change_users"] == true, "{caller}");
}

/// Fails to log in until the node throttles it.
fn exhaust_logins(cluster: &Cluster, authorization: &str, client: impl Fn(u8) -> String) {
    let throttled =
        |n| whoami(cluster, authorization, &client(n)).text().contains("too many logins");
    assert!((0..200).any(throttled));
}

#[test]
fn failed_logins_behind_proxy_throttle_only_their_client() {
    let cluster = start(Plan::nodes(1).with("trusted_proxies", "127.0.0.0/8"));
    exhaust_logins(&cluster, WRONG, |forged| format!("198.51.100.{forged}, 192.0.2.1"));
    assert_eq!(whoami(&cluster, RIGHT, "192.0.2.2").status, 200);
    until("the audit log names the client", || {
        let log = fs::read_to_string(cluster.scratch().join("audit.log")).ok()?;
        log.contains(r#""address":"192.0.2.1""#).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn failed_logins_behind_opaque_proxy_throttle_per_user() {
    let cluster = start(Plan::nodes(1).with("trusted_proxies", "127.0.0.1"));
    // `eve:x`
    exhaust_logins(&cluster, "Basic ZXZlOng=", |_| String::new());
    assert!(cluster.node(1).resp().say(&["AUTH", "ann@example.org", "password"]).is_ok());
}

#[test]
fn untrusted_forwarded_addresses_do_not_bypass_throttle() {
    exhaust_logins(&start(Plan::nodes(1)), WRONG, |forged| format!("192.0.2.{forged}"));
}

#[tokio::test]
async fn grpc_clients_behind_a_load_balancer_cannot_name_their_address() {
    let cluster = start(Plan::nodes(1).with("trusted_proxies", "127.0.0.1"));
    let url = format!("http://127.0.0.1:{}", cluster.node(1).ports().grpc);
    let mut client = KvClient::connect(url).await.unwrap();
    for forged in 0..200 {
        let mut request = Request::new(GetRequest { key: "k".into(), ..GetRequest::default() });
        request.metadata_mut().insert("authorization", WRONG.parse().unwrap());
        request
            .metadata_mut()
            .insert("x-forwarded-for", format!("192.0.2.{forged}").parse().unwrap());
        if client.get(request).await.unwrap_err().message().contains("too many logins") {
            return;
        }
    }
    panic!("200 wrong passwords were checked");
}
