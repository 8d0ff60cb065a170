//! Tests of grants and revocations.

use std::path::Path;

use super::*;
use crate::{Claims, Denied};

const USERS: &str = "users.ann.roles = ['shop']\n\
    [[roles.shop.grants]]\nkeyspaces = '*'\nprefix = 'a:'\nverbs = ['read']\n\
    [[roles.shop.grants]]\nkeyspaces = '*'\nprefix = 'a:'\nverbs = ['read', 'scan']\n";

fn editor() -> Editor {
    Editor::in_memory(Path::new("users"), USERS).unwrap()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn grant(prefix: &str, verbs: &str) -> RoleGrant {
    RoleGrant { keyspaces: "*".to_owned(), prefix: prefix.to_owned(), verbs: words(verbs) }
}

#[test]
fn a_role_gains_and_loses_verbs_on_exactly_the_named_keys() {
    let mut editor = editor();
    let shop = || "shop".to_owned();
    for (change, expected) in [
        (
            UsersChange::Grant(shop(), grant("b:", "write")),
            "read on a:* in *; read scan on a:* in *; write on b:* in *",
        ),
        (UsersChange::Revoke(shop(), grant("a:", "read")), "scan on a:* in *; write on b:* in *"),
        (
            UsersChange::Grant(shop(), grant("b:", "read write")),
            "scan on a:* in *; read write on b:* in *",
        ),
        (UsersChange::Revoke(shop(), grant("b:", "")), "scan on a:* in *"),
        (UsersChange::Revoke(shop(), grant("a:", "scan")), ""),
    ] {
        change.apply(&mut editor, None).unwrap();
        assert_eq!(listed(&editor.grants("shop").unwrap()), expected, "{change}");
    }
}

#[test]
fn a_user_gains_and_loses_roles() {
    let mut editor = editor();
    UsersChange::GrantRoles("ann".into(), words("shop metrics")).apply(&mut editor, None).unwrap();
    assert_eq!(roles_of(&editor, "ann").unwrap(), ["shop", "metrics"]);
    UsersChange::RevokeRoles("ann".into(), words("shop")).apply(&mut editor, None).unwrap();
    assert_eq!(roles_of(&editor, "ann").unwrap(), ["metrics"]);
    UsersChange::RemoveRole("shop".into()).apply(&mut editor, None).unwrap();
}

#[test]
fn a_change_without_its_effect_is_refused() {
    let revoke = |id: &str| UsersChange::RevokeToken { id: id.to_owned(), until_s: None };
    for (change, why) in [
        (UsersChange::GrantRoles("ann".into(), words("shop")), "already"),
        (UsersChange::GrantRoles("eve".into(), words("shop")), "there is no user eve"),
        (UsersChange::RevokeRoles("ann".into(), words("shop admni")), "it has [\"shop\"]"),
        (UsersChange::Grant("shop".into(), grant("a:", "scan")), "already"),
        (UsersChange::Grant("shop".into(), grant("b:", "")), "at least one verb"),
        (UsersChange::Grant("admin".into(), grant("", "read")), "built in"),
        (UsersChange::Revoke("shop".into(), grant("a:1", "read")), "there is no grant"),
        (UsersChange::Revoke("shop".into(), grant("a:", "read write")), "there is no grant"),
        (UsersChange::Revoke("shop".into(), grant("a:", "reed")), "there is no verb"),
        (UsersChange::RemoveRole("shop".into()), "user ann has it"),
        (UsersChange::RevokeTokensOf("eve".into()), "there is no user eve"),
        (revoke(""), "not the id"),
        (revoke("e30.e30.c2ln"), "not the id"),
        (revoke("tokens of ann until 99999999999"), "not the id"),
    ] {
        let mut edited = editor();
        let error = change.apply(&mut edited, None).unwrap_err().to_string();
        assert!(error.contains(why), "{change}: {error}");
        assert_eq!(edited.entries(), editor().entries());
    }
}

#[test]
fn a_revocation_cannot_be_shortened() {
    let mut editor = editor();
    editor.revoke("leaked", 5000, 1000).unwrap();
    editor.revoke("leaked", 0, 1000).unwrap();
    editor.revoke("other", 5000, 1000).unwrap();
    assert!(editor.policy().unwrap().revoked().any(|entry| entry == ("leaked", 5000)));
}

#[test]
fn the_tokens_of_a_removed_user_stay_revoked_when_its_name_is_used_again() {
    let mut editor = editor();
    let now_s = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let old = Claims { sub: "ann".to_owned(), nbf: now_s(), ..Claims::default() };
    let with_roles = Claims { roles: Some(words("admin")), ..old.clone() };
    UsersChange::RemoveUser("ann".into()).apply(&mut editor, None).unwrap();
    assert_eq!(editor.policy().unwrap().log_in_with(&with_roles).unwrap_err(), Denied::Revoked);
    let add = UsersChange::AddUser { user: "ann".into(), password: None, roles: words("admin") };
    add.apply(&mut editor, None).unwrap();
    let policy = editor.policy().unwrap();
    assert_eq!(policy.log_in_with(&old).unwrap_err(), Denied::Revoked);
    let delay = policy.token_delay();
    let nbf = (UNIX_EPOCH.elapsed().unwrap() + delay).as_secs();
    assert!(policy.log_in_with(&Claims { nbf, ..old }).is_ok());
}
