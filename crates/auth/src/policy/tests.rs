//! Tests of users and roles.

use kvorum_core::{Op, Want};

use super::*;

const TEXT: &str = r#"
[users.ann]
password = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4"
roles = ["shop", "metrics"]
operations_per_second = 5

[users.bob]
disabled = true

[roles.shop]
grants = [
    { keyspaces = "shop-*", prefix = "a:", verbs = ["read", "write"] },
    { keyspaces = "default", verbs = ["read"] },
]

[revoked]
"stolen" = 1900000000
"#;

fn reads(login: &Login, keyspace: &str, key: &'static str) -> bool {
    let mut op = Op::Get { key: key.into(), want: Want::Value };
    login.identity.admit(keyspace, &mut op).is_ok()
}

fn claims(name: &str, roles: Option<&[&str]>, id: &str) -> Claims {
    let roles = roles.map(|roles| roles.iter().map(|role| (*role).to_owned()).collect());
    Claims { sub: name.to_owned(), roles, jti: Some(id.to_owned()), ..Claims::default() }
}

#[test]
fn user_permissions_are_union_of_roles() {
    let policy = Policy::parse(TEXT).unwrap();
    let ann = policy.log_in("ann").unwrap();
    assert!(reads(&ann, "shop-eu", "a:1") && reads(&ann, "default", "b"));
    assert!(!reads(&ann, "shop-eu", "b"));
    let permissions = ann.identity.permissions().unwrap();
    assert!(permissions.all_of("*", Verbs::METRICS) && !permissions.all_of("*", Verbs::ADMIN));
    assert!(policy.user("ann").unwrap().passwords[0].is_of(b"password"));
    assert!(ann.rate_limit.is_some());
    assert_eq!(policy.log_in("bob").unwrap_err(), Denied::Disabled);
    assert_eq!(policy.log_in("eve").unwrap_err(), Denied::Unknown);
}

#[test]
fn builtin_roles_exist_and_operator_cannot_read() {
    let text = "[users.op]\nroles = [\"operator\"]\n[users.root]\nroles = [\"admin\"]\n";
    let policy = Policy::parse(text).unwrap();
    let operator = policy.log_in("op").unwrap();
    let admin = policy.log_in("root").unwrap();
    assert!(operator.identity.permissions().unwrap().all_of("*", Verbs::ADMIN.and(Verbs::METRICS)));
    assert!(!reads(&operator, "default", "k") && reads(&admin, "default", "k"));
}

#[test]
fn token_roles_override_file_roles() {
    let policy = Policy::parse(TEXT).unwrap();
    let shop = policy.log_in_with(&claims("unknown", Some(&["shop"]), "1")).unwrap();
    assert!(reads(&shop, "shop-eu", "a:1"));
    let none = policy.log_in_with(&claims("ann", Some(&["no such role"]), "1")).unwrap();
    assert!(!reads(&none, "default", "b") && none.rate_limit.is_some());
    assert!(reads(&policy.log_in_with(&claims("ann", None, "1")).unwrap(), "default", "b"));
    for (claims, denied) in [
        (claims("unknown", None, "1"), Denied::Unknown),
        (claims("bob", Some(&["shop"]), "1"), Denied::Disabled),
        (claims("ann", None, "stolen"), Denied::Revoked),
    ] {
        assert_eq!(policy.log_in_with(&claims).unwrap_err(), denied);
    }
}

#[test]
fn parse_error_names_line_without_leaking_secrets() {
    for (text, fault) in [
        ("\n[users.ann]\nroles = [\"nobody\"]\n", "line 3: there is no role \"nobody\""),
        ("[users.ann]\npassword = \"hunter2\"\n", "line 2: not an argon2id hash"),
        ("[users.\"a b\"]\n", "line 1: a name has 1 to 255"),
        ("[users.\"a:b\"]\npassword = \"hunter2\"\n", "line 2: a user name with a colon"),
        ("[users.ann]\nrole = []\n", "line 2: unknown field `role`"),
        ("[roles.admin]\ngrants = []\n", "line 1: the role admin is built in"),
        (
            "[roles.x]\ngrants = [\n  { keyspaces = \"*\", verbs = [\"reed\"] },\n]\n",
            "line 3: there is no verb \"reed\"; there are read",
        ),
        ("[users.ann\npassword = \"hunter2\"", "line 1: "),
    ] {
        let told = Policy::parse(text).unwrap_err().to_string();
        assert!(told.starts_with(fault), "{told}");
        assert!(!told.contains("hunter2"), "{told}");
    }
}
