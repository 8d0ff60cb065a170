//! Tests of changes against concurrent ones, stale files and lockouts.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use kvorum_core::{Error, Identity, NodeId};

use crate::access::Access;
use crate::entries::Entries;
use crate::testing::World;
use crate::{
    AccessSnapshot, AccessStore, Authenticator, Author, Claims, PendingSnapshot, Settings, Tokens,
    UsersChange, UsersError,
};

/// The cluster's register, which another node changes too.
#[derive(Clone, Debug, Default)]
struct Register(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    snapshot: AccessSnapshot,
}

impl State {
    fn set_roles(&mut self, roles: &[&str]) {
        self.change(|entries| {
            entries.users.get_mut("ann").unwrap().insert("roles".to_owned(), roles.to_vec().into());
        });
    }

    fn change(&mut self, change: impl FnOnce(&mut Entries)) -> Entries {
        let mut access = Access::decode(self.snapshot.value.clone()).unwrap();
        let mut entries = access.entries().clone();
        change(&mut entries);
        access.replace(entries.clone(), None);
        self.set(access.encode().unwrap());
        entries
    }

    fn set(&mut self, value: Bytes) {
        self.snapshot.value = value;
        self.snapshot.version += 1;
        self.snapshot.node = NodeId::new(1);
        self.snapshot.members = [1, 2].into_iter().filter_map(NodeId::new).collect();
    }

    fn join_cluster(&mut self) {
        self.set(self.snapshot.value.clone());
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
    register.0.lock().unwrap().join_cluster();
    world.authenticator.attach(register.clone());
    apply(&world, "admin", grant("metrics")).await.unwrap();
    (world, register)
}

async fn roles_in_force(world: &World) -> Vec<String> {
    world.authenticator.read_users().await.unwrap();
    world.authenticator.policy().user("ann").unwrap().roles.clone()
}

#[tokio::test(start_paused = true)]
async fn grant_restores_no_role_from_stale_file() {
    let (world, register) = in_cluster().await;
    register.0.lock().unwrap().set_roles(&["ann"]);
    apply(&world, "admin", grant("elsewhere")).await.unwrap();
    assert_eq!(roles_in_force(&world).await, ["ann", "elsewhere"]);
}

#[tokio::test(start_paused = true)]
async fn changes_leave_the_file_alone_and_outlast_a_restart() {
    let (world, register) = in_cluster().await;
    let text = std::fs::read_to_string(world.file()).unwrap();
    apply(&world, "admin", grant("admin")).await.unwrap();
    apply(&world, "admin", UsersChange::RemoveUser("both".to_owned())).await.unwrap();
    assert_eq!(std::fs::read_to_string(world.file()).unwrap(), text);
    let expected = committed(&register).text();
    merge(&start_on_file_of(&world, register.clone())).await;
    assert_eq!(committed(&register).text(), expected);
}

fn start_on_file_of(world: &World, store: impl AccessStore + 'static) -> Authenticator {
    start_on(&world.file(), store)
}

fn start_on(file: &Path, store: impl AccessStore + 'static) -> Authenticator {
    let users_file = Some(file.into());
    let settings = Settings { logins: crate::Logins::Required, users_file, ..Settings::default() };
    let node = Authenticator::start(settings, Tokens::new(None, "", "")).unwrap();
    node.attach(store);
    node
}

async fn merge(node: &Authenticator) {
    node.read_users().await.unwrap();
    node.reload().unwrap();
    node.publish().await.unwrap();
}

fn committed(register: &Register) -> Entries {
    Access::decode(register.0.lock().unwrap().snapshot.value.clone()).unwrap().entries().clone()
}

const APP: &str = "\n[users.app]\nroles = ['acl:app']\n[roles.'acl:app']\ngrants = [\
    { keyspaces = '@acl', prefix = '&* +subscribe', verbs = [] },\
    { keyspaces = '@channels', verbs = ['read'] }]\n";

fn append(file: &Path, text: &str) {
    std::fs::write(file, std::fs::read_to_string(file).unwrap() + text).unwrap();
}

/// Replaces the role of [`APP`] as a cluster below feature level 5 stored it.
fn withhold(entries: &mut Entries) {
    let role = entries.roles.get_mut("acl:app").unwrap();
    *role = crate::withheld_roles::placeholder("acl:app", role);
}

#[tokio::test(start_paused = true)]
async fn online_change_to_withheld_role_persists() {
    let changes: [fn(&mut Entries); 2] = [
        |entries| {
            entries.users.remove("app");
            entries.roles.remove("acl:app");
        },
        |entries| {
            let role = entries.roles.get_mut("acl:app").unwrap();
            role.insert("grants".to_owned(), toml::Value::Array(Vec::new()));
        },
    ];
    for change in changes {
        let (world, register) = in_cluster().await;
        append(&world.file(), APP);
        merge(&world.authenticator).await;
        register.0.lock().unwrap().change(withhold);
        let expected = register.0.lock().unwrap().change(change).text();
        merge(&world.authenticator).await;
        assert_eq!(committed(&register).text(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn withheld_role_is_put_in_force() {
    let (world, register) = in_cluster().await;
    append(&world.file(), APP);
    merge(&world.authenticator).await;
    let expected = committed(&register).text();
    assert_ne!(register.0.lock().unwrap().change(withhold).text(), expected);
    merge(&world.authenticator).await;
    assert_eq!(committed(&register).text(), expected);
}

#[tokio::test(start_paused = true)]
async fn author_removed_elsewhere_gets_no_token_and_changes_nothing() {
    for issues in [true, false] {
        let (world, register) = in_cluster().await;
        register.0.lock().unwrap().change(|entries| drop(entries.users.remove("slow")));
        let author = Author { identity: Identity::named("slow"), from: None };
        let outcome = match issues {
            true => world.authenticator.issue_token(&author, "admin", 60).await.map(drop),
            false => world.authenticator.apply(author, grant("admin")).await,
        };
        assert!(
            matches!(outcome, Err(UsersError::Commit(Error::Unauthenticated(_)))),
            "{outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stale_node_admits_only_the_new_users_of_its_file() {
    let (world, _register) = in_cluster().await;
    let node = &world.authenticator;
    node.expire("cut off".to_owned());
    assert!(node.await_users().await.is_err());
    // More roles do not make a replicated credential a local one.
    let text = std::fs::read_to_string(world.file()).unwrap();
    let text = text.replace("[users.nobody]", "[users.nobody]\nroles = ['admin']");
    std::fs::write(world.file(), text + "[users.rescue]\nroles = ['admin']\n").unwrap();
    node.reload().unwrap();
    node.await_users().await.unwrap();
    node.by_name("rescue").unwrap();
    for user in ["admin", "nobody"] {
        assert_eq!(node.by_name(user).unwrap_err(), crate::Reason::Suspended("cut off".to_owned()));
        let password =
            crate::Credentials::Password { user: user.into(), password: b"password".into() };
        assert!(matches!(node.identify(password, None).await, Err(Error::NotServing(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn second_password_in_the_file_of_an_older_cluster_holds_up_no_removal() {
    let world = World::new();
    let register = Register::default();
    register.0.lock().unwrap().snapshot.keeps_format = true;
    register.0.lock().unwrap().join_cluster();
    world.authenticator.attach(register.clone());
    merge(&world.authenticator).await;
    let mut editor = crate::Editor::open(&world.file()).unwrap();
    let add = UsersChange::AddPassword { user: "ann".to_owned(), password: String::new() };
    add.apply(&mut editor, Some(&crate::password::Hash::of_nobody())).unwrap();
    editor.save().unwrap();
    apply(&world, "admin", UsersChange::RemoveUser("both".to_owned())).await.unwrap();
    let passwords = || world.authenticator.policy().user("ann").unwrap().passwords.len();
    assert_eq!(passwords(), 1);
    register.0.lock().unwrap().snapshot.keeps_format = false;
    register.0.lock().unwrap().join_cluster();
    merge(&world.authenticator).await;
    assert_eq!(passwords(), 2);
}

#[tokio::test(start_paused = true)]
async fn history_begins_with_each_grant() {
    let (world, _register) = in_cluster().await;
    let before_ms = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap() - 1;
    let reads = |user: &str, key: &str, at_ms: u64| {
        let policy = world.authenticator.policy();
        let history =
            crate::ReadHistory::of(&policy.log_in(user).unwrap().identity, &policy, u64::MAX);
        history.allowed("default", key.as_bytes(), kvorum_core::Verbs::READ, at_ms)
    };
    apply(&world, "admin", grant("elsewhere")).await.unwrap();
    let verbs = vec!["read".to_owned()];
    let more = crate::RoleGrant { keyspaces: "*".into(), prefix: "more:".into(), verbs };
    apply(&world, "admin", UsersChange::Grant("ann".to_owned(), more)).await.unwrap();
    assert!(reads("ann", "ann:k", before_ms) && reads("both", "other:k", before_ms));
    for key in ["other:k", "more:k"] {
        assert!(!reads("ann", key, before_ms) && reads("ann", key, before_ms + 60_000), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn grant_control_characters_rejected_unless_already_stored() {
    let world = World::new();
    let text = std::fs::read_to_string(world.file()).unwrap();
    let text = text.replace("prefix = \"ann:\"", "prefix = \"\\u001b[2J\"");
    std::fs::write(world.file(), &text).unwrap();
    assert!(world.authenticator.reload().unwrap_err().contains("control character"));
    let started = start_on_file_of(&world, Register::default());
    std::fs::write(world.file(), format!("{text}[users.eva]")).unwrap();
    merge(&started).await;
    started.by_name("eva").unwrap();
}

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
async fn deleted_user_regains_tokens_only_on_undo() {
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
