//! Tests of changes against concurrent ones, stale files and lockouts.

use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use kvorum_core::{Identity, NodeId};

use crate::access::Access;
use crate::entries::Entries;
use crate::testing::World;
use crate::{
    AccessSnapshot, AccessStore, Author, Claims, PendingSnapshot, UsersChange, UsersError,
};

/// The cluster's register, which another node changes too.
#[derive(Clone, Debug, Default)]
struct Register(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    snapshot: AccessSnapshot,
    /// The roles that the other node gives `ann` directly after the next commit.
    next_roles: Option<&'static [&'static str]>,
}

impl State {
    fn set_roles(&mut self, roles: &[&str]) {
        let mut access = Access::decode(self.snapshot.value.clone()).unwrap();
        let mut entries = access.entries().clone();
        entries.users.get_mut("ann").unwrap().insert("roles".to_owned(), roles.to_vec().into());
        access.replace(entries, None);
        self.set(access.encode().unwrap());
    }

    fn set(&mut self, value: Bytes) {
        self.snapshot.value = value;
        self.snapshot.version += 1;
        self.snapshot.node = NodeId::new(1);
        self.snapshot.members = NodeId::new(1).into_iter().collect();
    }
}

impl AccessStore for Register {
    fn read(&self) -> PendingSnapshot {
        Box::pin(std::future::ready(Ok(self.0.lock().unwrap().snapshot.clone())))
    }

    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot {
        let mut state = self.0.lock().unwrap();
        if state.snapshot.value == expected {
            state.set(new);
        }
        let reply = state.snapshot.clone();
        if let Some(roles) = state.next_roles.take() {
            state.set_roles(roles);
        }
        Box::pin(std::future::ready(Ok(reply)))
    }
}

async fn apply(world: &World, author: &str, change: UsersChange) -> Result<(), UsersError> {
    let author = Author { identity: Identity::named(author), from: None };
    world.authenticator.apply(author, change).await
}

fn grant(role: &str) -> UsersChange {
    UsersChange::GrantRoles("ann".to_owned(), vec![role.to_owned()])
}

/// A node whose file has been merged, in which `ann` has the roles `ann` and `metrics`.
async fn in_cluster() -> (World, Register) {
    let world = World::new();
    let register = Register::default();
    world.authenticator.attach(register.clone());
    apply(&world, "admin", grant("metrics")).await.unwrap();
    (world, register)
}

async fn roles_in_force(world: &World) -> Vec<String> {
    world.authenticator.read_users().await.unwrap();
    world.authenticator.policy().user("ann").unwrap().roles.clone()
}

#[tokio::test]
async fn a_grant_does_not_bring_back_a_role_from_a_stale_file() {
    let (world, register) = in_cluster().await;
    register.0.lock().unwrap().set_roles(&["ann"]);
    apply(&world, "admin", grant("elsewhere")).await.unwrap();
    assert_eq!(roles_in_force(&world).await, ["ann", "elsewhere"]);
    let file = Entries::parse(&std::fs::read_to_string(world.file()).unwrap()).unwrap();
    assert_eq!(file.users["ann"]["roles"], vec!["ann", "elsewhere"].into());
}

#[tokio::test]
async fn copying_a_change_to_the_file_does_not_undo_a_later_one() {
    let (world, register) = in_cluster().await;
    register.0.lock().unwrap().next_roles = Some(&[]);
    apply(&world, "admin", grant("admin")).await.unwrap();
    assert!(roles_in_force(&world).await.is_empty());
}

#[tokio::test]
async fn nobody_removes_the_last_administrator() {
    let world = World::new();
    apply(&world, "admin", UsersChange::RemoveUser("slow".to_owned())).await.unwrap();
    // As if this request of `slow` had been admitted before its removal.
    for change in [
        UsersChange::RemoveUser("admin".to_owned()),
        UsersChange::SetRoles("admin".to_owned(), vec!["operator".to_owned()]),
    ] {
        let refused = apply(&world, "slow", change).await;
        assert!(matches!(refused, Err(UsersError::LastAdministrator)), "{refused:?}");
    }
    assert_eq!(world.authenticator.policy().user("admin").unwrap().roles, ["admin"]);
}

#[tokio::test]
async fn a_user_deleted_from_the_file_keeps_its_tokens_only_if_that_edit_is_undone() {
    let (world, _register) = in_cluster().await;
    let nbf = UNIX_EPOCH.elapsed().unwrap().as_secs() - 10;
    let token = Claims { sub: "nobody".to_owned(), nbf, ..Claims::default() };
    let whole = std::fs::read_to_string(world.file()).unwrap();
    let without = whole.replace("[users.nobody]", "[users.somebody]");
    let anew = format!("{without}\n[users.nobody]\ncreated = 1\n");
    for (text, is_valid) in [(&without, false), (&whole, true), (&without, false), (&anew, false)] {
        std::fs::write(world.file(), text).unwrap();
        world.authenticator.reload().unwrap();
        world.authenticator.publish().await.unwrap();
        assert_eq!(world.authenticator.policy().log_in_with(&token).is_ok(), is_valid);
    }
    assert!(world.authenticator.policy().log_in("nobody").is_ok());
    let add =
        UsersChange::AddUser { user: "somebody".to_owned(), password: None, roles: Vec::new() };
    std::fs::write(world.file(), anew.replace("[users.somebody]", "[users.other]")).unwrap();
    apply(&world, "admin", add).await.unwrap();
    let token = Claims { sub: "somebody".to_owned(), ..token };
    assert!(world.authenticator.policy().log_in_with(&token).is_err());
}
