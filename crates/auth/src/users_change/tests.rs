//! Tests of grants and revocations.

use std::path::Path;

use kvorum_tls::UserCertificate;

use super::*;
use crate::tokens::LEEWAY_S;
use crate::user_revocation::IMPLIED_S;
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
fn grant_and_revoke_affect_only_named_prefix() {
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
        (UsersChange::Grant("shop".into(), grant("\u{1b}[2J", "read")), "control character"),
        (UsersChange::AddRole("new".into(), vec![grant("a\n", "read")]), "control character"),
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
fn stored_grant_with_control_character_is_revocable() {
    let text = USERS.replace("'a:'", "\"a\\t\"");
    let mut editor = Editor::in_memory(Path::new("users"), &text).unwrap();
    for verbs in ["scan", ""] {
        UsersChange::Revoke("shop".into(), grant("a\t", verbs)).apply(&mut editor, None).unwrap();
    }
    assert_eq!(editor.grants("shop").unwrap(), []);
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
fn tokens_stay_revoked_when_name_is_reused() {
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
    let nbf = now_s() + LEEWAY_S + 1;
    assert!(policy.log_in_with(&Claims { nbf, ..old }).is_ok());
}

#[test]
fn compacted_revocation_stays_in_force() {
    let line =
        |n: u64| format!("'{}' = {IMPLIED_S}\n", user_revocation::id(&format!("u{n}"), 1000 + n));
    let removals: String = (0..1024).map(line).collect();
    let text = format!("{USERS}[users.eva]\n[revoked]\n{removals}");
    let mut editor = Editor::in_memory(Path::new("users"), &text).unwrap();
    editor.remove_user("ann").unwrap();
    let policy = editor.policy().unwrap();
    for (user, nbf, is_valid) in
        [("u0", 1000, false), ("new", 1001 + LEEWAY_S, true), ("eva", 1, true)]
    {
        let claims =
            Claims { sub: user.into(), nbf, roles: Some(words("admin")), ..Claims::default() };
        assert_eq!(policy.log_in_with(&claims).is_ok(), is_valid, "{user}");
    }
}

#[test]
fn only_user_removal_revokes_certificates() {
    let mut editor = editor();
    let issued_s = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let old = UserCertificate { user: "ann".into(), issued_s };
    editor.revoke_tokens_of("ann").unwrap();
    editor.policy().unwrap().log_in_by_certificate(&old).unwrap();
    editor.remove_user("ann").unwrap();
    editor.add_user("ann", None, &[]).unwrap();
    let policy = editor.policy().unwrap();
    let removed_s = policy.revoked_until_s("ann").unwrap();
    let ahead = UserCertificate { issued_s: removed_s + LEEWAY_S, ..old.clone() };
    assert_eq!(policy.log_in_by_certificate(&ahead).unwrap_err(), Denied::WithinSkew);
    let issued_s = ahead.issued_s + 1;
    policy.log_in_by_certificate(&UserCertificate { issued_s, ..old.clone() }).unwrap();
    editor.revoke_tokens_of("ann").unwrap();
    let refusal = editor.policy().unwrap().log_in_by_certificate(&old).unwrap_err();
    assert_eq!(refusal, Denied::Superseded);
}
