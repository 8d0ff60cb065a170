//! Tests of changes against concurrent ones, stale files and lockouts.

mod stale_files;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use kvorum_core::{Error, Identity, NodeId};

use crate::access::Access;
use crate::entries::Entries;
use crate::testing::World;
use crate::{
    AccessSnapshot, AccessStore, Authenticator, Author, Claims, Editor, PendingSnapshot, Settings,
    Tokens, UsersChange, UsersError,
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
        self.snapshot.has_cluster = true;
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
    let file = Entries::parse(&std::fs::read_to_string(world.file()).unwrap()).unwrap();
    assert_eq!(file.users["ann"]["roles"], vec!["ann", "elsewhere"].into());
}

#[tokio::test(start_paused = true)]
async fn write_back_does_not_undo_later_change() {
    let (world, register) = in_cluster().await;
    register.0.lock().unwrap().next_roles = Some(&[]);
    apply(&world, "admin", grant("admin")).await.unwrap();
    assert!(roles_in_force(&world).await.is_empty());
}

/// The register as a node sees it that is cut off after one commit, before whose reply `sharer` merges
/// the same file.
#[derive(Debug)]
struct LastCommit {
    register: Register,
    sharer: Mutex<Option<Authenticator>>,
}

impl AccessStore for LastCommit {
    fn read(&self) -> PendingSnapshot {
        self.register.read()
    }

    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot {
        let Some(sharer) = self.sharer.lock().unwrap().take() else {
            return Box::pin(std::future::ready(Err(Error::NotServing("cut off".into()))));
        };
        let reply = self.register.compare_and_set(expected, new);
        Box::pin(async move {
            merge(&sharer).await;
            reply.await
        })
    }
}

fn start_on_file_of(world: &World, store: impl AccessStore + 'static) -> Authenticator {
    start_on(&world.file(), store)
}

fn start_on(file: &Path, store: impl AccessStore + 'static) -> Authenticator {
    let users_file = Some(file.into());
    let settings = Settings { required: true, users_file, ..Settings::default() };
    let node = Authenticator::start(settings, Tokens::new(None, "", "")).unwrap();
    node.attach(store);
    node
}

async fn merge(node: &Authenticator) {
    node.read_users().await.unwrap();
    node.reload().unwrap();
    node.publish().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn write_back_not_replayed_by_restart_or_sharer() {
    let changes: [fn(&mut Editor); 4] = [
        |editor| editor.set_roles("ann", &["admin".to_owned()]).unwrap(),
        |editor| editor.set_disabled("nobody", false).unwrap(),
        |editor| editor.remove_user("both").unwrap(),
        |editor| editor.add_role("new", &[]).unwrap(),
    ];
    for (change, restarts) in changes.into_iter().flat_map(|one| [(one, true), (one, false)]) {
        let (world, register) = in_cluster().await;
        let author = Author { identity: Identity::named("admin"), from: None };
        let disable = |editor: &mut Editor| editor.set_disabled("nobody", true);
        world.authenticator.change_users(author.clone(), String::new(), disable).await.unwrap();
        let original = register.0.lock().unwrap().change(|_| {});
        let text = std::fs::read_to_string(world.file()).unwrap();

        let sharer = Mutex::new(Some(world.authenticator.clone()));
        let node = start_on_file_of(&world, LastCommit { register: register.clone(), sharer });
        let change = move |editor: &mut Editor| {
            change(editor);
            Ok(())
        };
        node.change_users(author, String::new(), change).await.unwrap();
        assert_ne!(std::fs::read_to_string(world.file()).unwrap(), text);

        // A node with another file takes the change back.
        let later = register.0.lock().unwrap().change(|entries| {
            entries.users = original.users;
            entries.roles = original.roles;
        });
        let survivor = if restarts {
            start_on_file_of(&world, register.clone())
        } else {
            world.authenticator.clone()
        };
        merge(&survivor).await;
        assert_eq!(register.0.lock().unwrap().change(|_| {}).text(), later.text());
    }
}

/// The register as member 2 or a gateway sees it.
#[derive(Debug)]
struct Remote(Register, Option<NodeId>);

impl Remote {
    fn relabel(&self, reply: PendingSnapshot) -> PendingSnapshot {
        let node = self.1;
        Box::pin(async move { Ok(AccessSnapshot { node, ..reply.await? }) })
    }
}

impl AccessStore for Remote {
    fn read(&self) -> PendingSnapshot {
        self.relabel(self.0.read())
    }

    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot {
        self.relabel(self.0.compare_and_set(expected, new))
    }
}

/// A node on another machine that mounts the same file: it has another file id and another lock, and
/// sees a write only after [`Mount::fetch`].
struct Mount {
    node: Authenticator,
    cache: World,
}

impl Mount {
    async fn new(world: &World, register: &Register, id: Option<NodeId>) -> Mount {
        let cache = World::new();
        std::fs::copy(world.file(), cache.file()).unwrap();
        let node = start_on_file_of(&cache, Remote(register.clone(), id));
        merge(&node).await;
        Mount { node, cache }
    }

    async fn fetch(&self, world: &World) {
        std::fs::copy(world.file(), self.cache.file()).unwrap();
        merge(&self.node).await;
    }
}

fn committed(register: &Register) -> Entries {
    Access::decode(register.0.lock().unwrap().snapshot.value.clone()).unwrap().entries().clone()
}

#[tokio::test(start_paused = true)]
async fn remote_node_skips_write_back_applies_later_edits() {
    for id in [NodeId::new(2), None] {
        let (world, register) = in_cluster().await;
        let mount = Mount::new(&world, &register, id).await;
        apply(&world, "admin", grant("admin")).await.unwrap();
        register.0.lock().unwrap().set_roles(&[]);
        let mut editor = Editor::open(&world.file()).unwrap();
        editor.set_disabled("both", true).unwrap();
        editor.save().unwrap();
        mount.fetch(&world).await;
        assert!(roles_in_force(&world).await.is_empty(), "{id:?}");
        assert!(committed(&register).users["both"].contains_key("disabled"), "{id:?}");

        // The mark counts once, also if a save in place hides it for a moment.
        let whole = std::fs::read_to_string(world.file()).unwrap();
        let (start, _) = whole.split_once("[roles.ann]").unwrap();
        std::fs::write(world.file(), start.replace("\"ann\"", "\"metrics\"")).unwrap();
        mount.fetch(&world).await;
        assert!(!committed(&register).roles.contains_key("ann"), "{id:?}");
        std::fs::write(world.file(), whole).unwrap();
        mount.fetch(&world).await;
        assert!(committed(&register).roles.contains_key("ann"), "{id:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn overwritten_write_back_does_not_undo_change() {
    let (world, register) = in_cluster().await;
    let mount = Mount::new(&world, &register, NodeId::new(2)).await;
    let revoke = UsersChange::RevokeRoles("ann".to_owned(), vec!["metrics".to_owned()]);
    apply(&world, "admin", revoke).await.unwrap();
    let author = Author { identity: Identity::named("admin"), from: None };
    mount.node.apply(author, UsersChange::RemoveUser("both".to_owned())).await.unwrap();
    let expected = committed(&register).text();
    std::fs::copy(mount.cache.file(), world.file()).unwrap();
    assert!(!std::fs::read_to_string(world.file()).unwrap().contains("[users.both]"));
    merge(&world.authenticator).await;
    assert_eq!(committed(&register).text(), expected);
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_another_cluster_hides_no_edit() {
    let (world, register) = in_cluster().await;
    let (staging, other) = in_cluster().await;
    other.0.lock().unwrap().snapshot.cluster_id = 7;
    other.0.lock().unwrap().join_cluster();
    apply(&staging, "admin", UsersChange::RemoveUser("both".to_owned())).await.unwrap();
    std::fs::copy(staging.file(), world.file()).unwrap();
    merge(&world.authenticator).await;
    assert!(!committed(&register).users.contains_key("both"));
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
