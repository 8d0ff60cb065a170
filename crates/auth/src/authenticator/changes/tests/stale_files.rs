//! Tests that neither an old mark nor a withheld role undoes a revocation.

use super::*;
use crate::copy_mark::CopyMark;
use crate::entries::fingerprint;
use crate::withheld_roles::placeholder;

const APP: &str = "\n[users.app]\nroles = ['acl:app']\n[roles.'acl:app']\ngrants = [\
    { keyspaces = '@acl', prefix = '&* +subscribe', verbs = [] },\
    { keyspaces = '@channels', verbs = ['read'] }]\n";

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap()
}

fn append(file: &Path, text: &str) {
    std::fs::write(file, read(file) + text).unwrap();
}

fn edit(file: &Path, change: impl FnOnce(&mut Editor) -> Result<(), crate::EditError>) {
    let mut editor = Editor::open(file).unwrap();
    change(&mut editor).unwrap();
    editor.save().unwrap();
}

fn set_role(file: &Path, role: &str) {
    edit(file, |editor| editor.set_roles("ann", &[role.to_owned()]));
}

fn is_admin(entries: &Entries) -> bool {
    entries.users["ann"]["roles"].as_array().unwrap().contains(&"admin".into())
}

fn add(user: &str) -> UsersChange {
    UsersChange::AddUser { user: user.to_owned(), password: None, roles: Vec::new() }
}

async fn apply_on(node: &Authenticator, change: UsersChange) {
    node.apply(Author { identity: Identity::named("admin"), from: None }, change).await.unwrap();
}

/// Marks the last copy to a file as one of a cluster below feature level 5.
fn make_mark_early(file: &Path) {
    let mark = CopyMark { is_early: true, ..CopyMark::find(&read(file)).unwrap() };
    std::fs::write(file, format!("{mark}\n{}", CopyMark::strip(&read(file)))).unwrap();
}

/// Replaces the role of [`APP`] as a cluster below feature level 5 stored it.
fn withhold(entries: &mut Entries) {
    let role = entries.roles.get_mut("acl:app").unwrap();
    *role = placeholder("acl:app", role);
}

#[tokio::test(start_paused = true)]
async fn early_mark_applies_edits_once_across_upgrade() {
    let (world, register) = in_cluster().await;
    make_mark_early(&world.file());
    append(&world.file(), "[users.carl]\n");
    set_role(&world.file(), "admin");
    merge(&world.authenticator).await;
    register.0.lock().unwrap().set_roles(&[]);
    edit(&world.file(), |editor| editor.remove_user("carl"));
    merge(&world.authenticator).await;
    assert!(!is_admin(&committed(&register)));
    assert!(!committed(&register).users.contains_key("carl"));
}

#[tokio::test(start_paused = true)]
async fn member_honors_early_mark_until_baseline_stored() {
    let (world, register) = in_cluster().await;
    let cache = World::new();
    std::fs::copy(world.file(), cache.file()).unwrap();
    let node = start_on_file_of(&cache, Remote(register.clone(), NodeId::new(2)));
    apply(&world, "admin", grant("admin")).await.unwrap();
    make_mark_early(&world.file());
    register.0.lock().unwrap().set_roles(&[]);
    Mount { node, cache }.fetch(&world).await;
    assert!(!is_admin(&committed(&register)));
}

#[tokio::test(start_paused = true)]
async fn an_old_marked_copy_undoes_no_revocation() {
    for (later_marks, is_by_hand) in [(1, false), (33, true)] {
        let (world, register) = in_cluster().await;
        if is_by_hand {
            set_role(&world.file(), "admin");
        } else {
            apply(&world, "admin", grant("admin")).await.unwrap();
        }
        let old = read(&world.file());
        for number in 0..later_marks {
            apply(&world, "admin", add(&format!("u{number}"))).await.unwrap();
        }
        if is_by_hand {
            register.0.lock().unwrap().set_roles(&[]);
        } else {
            let revoke = UsersChange::SetRoles("ann".to_owned(), Vec::new());
            apply(&world, "admin", revoke).await.unwrap();
        }
        std::fs::write(world.file(), old).unwrap();
        merge(&world.authenticator).await;
        assert!(!is_admin(&committed(&register)), "after {later_marks} marks");
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_marked_copy_enables_no_disabled_user() {
    let (world, register) = in_cluster().await;
    edit(&world.file(), |editor| editor.set_disabled("both", true));
    apply(&world, "admin", add("bob")).await.unwrap();
    edit(&world.file(), |editor| editor.set_disabled("both", false));
    merge(&world.authenticator).await;
    let mount = Mount::new(&world, &register, NodeId::new(2)).await;
    apply_on(&mount.node, add("eva")).await;
    register.0.lock().unwrap().change(|entries| {
        entries.users.get_mut("both").unwrap().insert("disabled".to_owned(), true.into());
    });
    mount.fetch(&world).await;
    assert!(committed(&register).users["both"].contains_key("disabled"));
}

#[tokio::test(start_paused = true)]
async fn user_dropped_by_marked_file_reported_once() {
    let (world, register) = in_cluster().await;
    let mount = Mount::new(&world, &register, NodeId::new(2)).await;
    append(&world.file(), "[users.rescue]\nroles = ['admin']\n");
    merge(&world.authenticator).await;
    apply_on(&mount.node, add("bob")).await;
    std::fs::copy(mount.cache.file(), world.file()).unwrap();
    merge(&world.authenticator).await;
    assert!(committed(&register).users.contains_key("rescue"));
    assert_eq!(world.record().matches("the cluster keeps user rescue").count(), 1);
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
async fn online_role_revocation_holds_until_regranted() {
    for seed in 0..16 {
        let (world, register) = in_cluster().await;
        let first = Contents { text: read(&world.file()), grants: false };
        let mut model = Model {
            register,
            nodes: vec![world.authenticator.clone()],
            worlds: [world, World::new()],
            history: vec![first.clone()],
            contents: [first.clone(), first],
            last_marks: [None, None],
            is_revoked: true,
        };
        for step in 0..24 {
            let draw = |what: &str, bound: usize| {
                let random = fingerprint(&[&format!("{seed} {step}"), what]);
                usize::try_from(random >> 32).unwrap() % bound
            };
            let index = draw("node", model.nodes.len());
            model.act(step, index, draw).await;
            merge(&model.nodes[index]).await;
            let is_granted = is_admin(&committed(&model.register));
            assert!(!(model.is_revoked && is_granted), "seed {seed}, step {step}");
            model.is_revoked = !is_granted;
        }
    }
}

/// One or two members with their own files, and whether `ann` must be no administrator.
struct Model {
    register: Register,
    nodes: Vec<Authenticator>,
    worlds: [World; 2],
    history: Vec<Contents>,
    contents: [Contents; 2],
    last_marks: [Option<CopyMark>; 2],
    is_revoked: bool,
}

/// The contents of a file, and whether they make `ann` an administrator in a way that no mark covers.
#[derive(Clone)]
struct Contents {
    text: String,
    grants: bool,
}

impl Model {
    /// Makes an online change, edits or replaces a file, or starts a node.
    async fn act(&mut self, step: u32, index: usize, draw: impl Fn(&str, usize) -> usize) {
        let file = &self.worlds[index].file();
        let file_grants = || is_admin(&Entries::parse(&read(file)).unwrap());
        let mark_of = CopyMark::find;
        let role = ["admin", "metrics"][draw("role", 2)];
        match draw("action", 12) {
            action @ 0..=2 => {
                if action > 0 && is_admin(&committed(&self.register)) != (role == "admin") {
                    let set = UsersChange::SetRoles("ann".to_owned(), vec![role.to_owned()]);
                    apply_on(&self.nodes[index], set).await;
                    self.is_revoked = role != "admin";
                } else {
                    apply_on(&self.nodes[index], add(&format!("u{step}"))).await;
                }
                if read(file) != self.contents[index].text {
                    self.contents[index].grants = false;
                }
            }
            3 | 4 => {
                self.register.0.lock().unwrap().set_roles(&[]);
                self.is_revoked = true;
            }
            5 | 6 => {
                self.is_revoked &= role != "admin" || file_grants();
                self.contents[index].grants = role == "admin";
                set_role(file, role);
            }
            7 => {
                append(file, &format!("[users.h{step}]\n"));
            }
            action @ (8 | 9) => {
                let old = &self.history[draw("old", self.history.len())];
                let copy = if action == 8 { old } else { &self.contents[1 - index] }.clone();
                // Under the mark that the node saw last, a copy cannot be told from an edit.
                let is_edit = copy.grants || mark_of(&copy.text) == self.last_marks[index];
                let granted_before = file_grants();
                std::fs::write(file, &copy.text).unwrap();
                self.is_revoked &= !is_edit || granted_before || !file_grants();
                self.contents[index] = copy;
            }
            10 if self.nodes.len() == 1 => {
                std::fs::copy(file, self.worlds[1].file()).unwrap();
                self.contents[1] = self.contents[0].clone();
                self.last_marks[1] = mark_of(&self.contents[1].text);
                self.nodes.push(self.start(1));
                merge(&self.nodes[1]).await;
            }
            _ => self.nodes[index] = self.start(index),
        }
        self.contents[index].text = read(file);
        self.last_marks[index] = mark_of(&read(file)).or(self.last_marks[index].take());
        self.history.push(self.contents[index].clone());
    }

    fn start(&self, index: usize) -> Authenticator {
        let id = NodeId::new(u32::try_from(index).unwrap() + 1);
        start_on_file_of(&self.worlds[index], Remote(self.register.clone(), id))
    }
}
