//! Tests that the tokens of a removed user stay revoked.

use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kvorum_core::Identity;
use serde_json::{Value, json};

use super::*;
use crate::testing::{SECRET, World};
use crate::user_revocation::{self, IMPLIED_S};
use crate::{Author, Credentials, UsersChange};

/// Whether a token with these claims, besides the required ones, is accepted.
async fn accepts(world: &World, mut claims: Value) -> bool {
    claims["iss"] = "kvorum".into();
    claims["aud"] = "shop".into();
    claims["exp"] = (now_s() + 600).into();
    let key = EncodingKey::from_secret(SECRET).unwrap();
    let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap();
    world.authenticator.by_token(&token, None).await.is_ok()
}

fn admin() -> Author {
    Author { identity: Identity::named("admin"), from: None }
}

async fn edit(world: &World, text: &str) {
    std::fs::write(world.file(), text).unwrap();
    world.authenticator.reload().unwrap();
    world.authenticator.publish().await.unwrap();
}

#[tokio::test]
async fn recreated_user_does_not_inherit_legacy_token() {
    let world = World::new();
    let key = EncodingKey::from_secret(SECRET).unwrap();
    let claims = json!({ "username": "ann" });
    let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap();
    let claims = crate::legacy_claims(SECRET, &token).unwrap();
    world.authenticator.by_claims(&claims).unwrap();
    let add = UsersChange::AddUser { user: "ann".into(), password: None, roles: Vec::new() };
    for change in [UsersChange::RemoveUser("ann".into()), add] {
        world.authenticator.apply(admin(), change).await.unwrap();
        world.authenticator.by_claims(&claims).unwrap_err();
    }
}

#[tokio::test]
async fn file_deletion_revokes_role_tokens_until_undone() {
    let world = World::new();
    let token = json!({ "sub": "nobody", "nbf": now_s(), "roles": ["admin"] });
    let whole = std::fs::read_to_string(world.file()).unwrap();
    let without = whole.replace("[users.nobody]", "[users.somebody]");
    let anew = format!("{without}\n[users.nobody]\ncreated = 1\n");
    for (text, is_valid) in
        [(&whole, true), (&without, false), (&whole, true), (&without, false), (&anew, false)]
    {
        edit(&world, text).await;
        assert_eq!(accepts(&world, token.clone()).await, is_valid);
    }
}

#[tokio::test]
async fn replacing_user_in_one_edit_revokes_tokens() {
    let world = World::new();
    let token = json!({ "sub": "nobody", "nbf": now_s() - 10 });
    let text = std::fs::read_to_string(world.file()).unwrap();
    edit(&world, &text).await;
    assert!(accepts(&world, token.clone()).await);
    edit(&world, &text.replace("[users.nobody]", "[users.nobody]\ncreated = 1")).await;
    assert!(!accepts(&world, token).await);
}

#[tokio::test]
async fn revocation_covers_issuer_with_clock_ahead() {
    let world = World::new();
    let ahead = json!({ "sub": "ann", "iat": now_s() + LEEWAY_S });
    assert!(accepts(&world, ahead.clone()).await);
    world.authenticator.apply(admin(), UsersChange::RevokeTokensOf("ann".into())).await.unwrap();
    assert!(!accepts(&world, ahead).await);
}

#[tokio::test]
async fn removal_revokes_skewed_offline_tokens_not_new_ones() {
    let world = World::new();
    let ahead = json!({ "sub": "ann", "nbf": now_s() + LEEWAY_S });
    assert!(accepts(&world, ahead.clone()).await);
    let add = UsersChange::AddUser { user: "ann".into(), password: None, roles: Vec::new() };
    for change in [UsersChange::RemoveUser("ann".into()), add] {
        world.authenticator.apply(admin(), change).await.unwrap();
    }
    assert!(!accepts(&world, ahead).await);
    let (token, claims) = world.authenticator.issue_token(&admin(), "ann", 600).await.unwrap();
    world.authenticator.by_token(&token, None).await.unwrap();
    let offline = crate::issue(SECRET, &Claims { is_backdated: false, ..claims }).unwrap();
    let refusal = world.authenticator.identify(Credentials::Bearer(offline), None).await;
    assert!(refusal.unwrap_err().to_string().contains("issue a new one after that minute"));
}

#[tokio::test]
async fn future_token_beyond_leeway_is_rejected() {
    let world = World::new();
    assert!(!accepts(&world, json!({ "sub": "ann", "iat": now_s() + 5 * LEEWAY_S })).await);
}

#[tokio::test]
async fn revocation_with_lagging_clock_covers_cluster_tokens() {
    let world = World::new();
    let text = std::fs::read_to_string(world.file()).unwrap();
    let (token, _) = world.authenticator.issue_token(&admin(), "ann", 600).await.unwrap();
    let id = user_revocation::id("ann", now_s() - 30);
    edit(&world, &format!("{text}[revoked]\n'{id}' = {IMPLIED_S}\n")).await;
    world.authenticator.by_token(&token, None).await.unwrap_err();
    let (token, _) = world.authenticator.issue_token(&admin(), "ann", 600).await.unwrap();
    world.authenticator.by_token(&token, None).await.unwrap();
}
