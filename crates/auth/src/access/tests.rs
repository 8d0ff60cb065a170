//! Tests of the precedence between users files and the cluster's users.

use super::*;

/// Users from words `name:salt:role`; an empty salt means no password.
fn users(words: &str) -> Entries {
    let rows = words.split_whitespace().map(|word| {
        let [name, salt, role] = word.split(':').collect::<Vec<_>>()[..] else { panic!("{word}") };
        let hash = format!("$argon2id$v=19$m=256,t=2,p=1${salt}29tZXNhbHQ${}", "A".repeat(43));
        let password = if salt.is_empty() { String::new() } else { format!("password = '{hash}'") };
        format!("[users.{name}]\nroles = ['{role}']\n{password}\n")
    });
    Entries::parse(&rows.collect::<String>()).unwrap()
}

/// Imports, and checks that the result is stable and survives its encoding.
fn import(access: &mut Access, node: u32, id: FileId, entries: Entries, is_imported: bool) {
    let file =
        UsersFile { id, previous: entries.clone(), entries, is_imported, ..UsersFile::default() };
    access.import(&file, NodeId::new(node), 100);
    let mut again = Access::decode(access.encode().unwrap()).unwrap();
    again.import(&file, NodeId::new(node), 100);
    assert_eq!(again, *access);
}

/// Runs steps: `start N users`, `edit N users`, `api - users` and `expect - users`.
fn run(script: &str) -> Access {
    let mut access = Access::default();
    for line in script.lines() {
        let mut words = line.trim().splitn(3, ' ');
        let verb = words.next().unwrap();
        let node = words.next().unwrap().parse().unwrap_or(0);
        let entries = users(words.next().unwrap_or_default());
        match verb {
            "api" => access.replace(entries, None),
            "expect" => assert_eq!(access.entries.text(), entries.text(), "{line}"),
            _ => import(&mut access, node, node.into(), entries, verb == "edit"),
        }
    }
    access
}

#[test]
fn new_file_adds_only_never_seen_users() {
    run("start 1 ann:a:metrics bob:a:admin eva::admin
         api - ann:a:metrics eva::admin
         start 2 ann:b:admin bob:b:admin joe:a:admin
         expect - ann:a:metrics eva::admin joe:a:admin");
}

#[test]
fn stale_file_applies_only_edited_fields() {
    run("start 1 ann:a:admin bob:a:admin eva:a:admin joe::admin
         api - ann:a:metrics bob:b:admin new:a:admin
         edit 1 ann:c:admin bob:a:operator eva:a:metrics joe::metrics
         expect - ann:c:metrics bob:b:operator new:a:admin
         start 1 bob::operator
         expect - bob::operator new:a:admin");
}

#[test]
fn old_file_restores_no_user_or_password() {
    for verb in ["edit", "start"] {
        run(&format!(
            "start 1 ann:a:admin bob:a:admin eva::admin
             start 2 ann:x:admin bob:x:admin
             api - ann:b:admin
             edit 1 ann:b:admin
             {verb} 1 ann:a:admin bob:a:admin eva::admin
             expect - ann:b:admin
             {verb} 1 ann:x:admin bob:x:admin
             expect - ann:b:admin"
        ));
    }
}

#[test]
fn stale_file_adds_nobody_after_tombstone_gc() {
    let mut access = run("start 1 ann:a:admin\nedit 1");
    let many = (0..MAX_TOMBSTONES).map(|number| (format!("u{number}"), Table::new()));
    access.replace(Entries { users: many.collect(), ..Entries::default() }, None);
    let before = access.clone();
    access.replace(Entries::default(), None);
    access.revoke_predecessors(&before, 1000);
    let mut file = users("ann:a:admin");
    for (node, is_edit) in [(2, false), (1, true)] {
        import(&mut access, node, node.into(), file.clone(), is_edit);
        assert!(access.entries.users.is_empty(), "node {node}");
    }
    file = users("ann:b:admin");
    file.users.get_mut("ann").unwrap().insert(CREATED.to_owned(), 1_001_000.into());
    import(&mut access, 1, 1, file.clone(), true);
    assert_eq!(access.entries.users, file.users);
}

#[test]
fn old_password_not_restored_after_tombstone_gc() {
    let mut access = run("start 1 ann:a:admin\napi - ann:b:admin\nedit 1 ann:b:admin");
    let current = access.entries.clone();
    let mut crowded = current.clone();
    crowded.users.extend((0..MAX_TOMBSTONES).map(|number| (format!("u{number}"), Table::new())));
    access.replace(crowded, None);
    access.replace(current.clone(), None);
    assert!(!access.has_tombstone(USER, "ann"));
    for is_edit in [false, true] {
        let mut access = access.clone();
        import(&mut access, 1, 1, users("ann:a:admin"), is_edit);
        assert_eq!(access.entries, current, "edit: {is_edit}");
    }
    // The file still changes other fields, and adds an administrator.
    import(&mut access, 1, 1, users("ann:b:metrics new:a:admin"), true);
    assert_eq!(access.entries, users("ann:b:metrics new:a:admin"));
}

#[test]
fn a_start_with_a_restored_file_reverts_nothing() {
    run("start 1 ann:a:admin bob:a:admin
         edit 1 ann:a:metrics new:a:admin
         start 1 ann:a:admin bob:a:admin
         expect - ann:a:metrics new:a:admin");
}

#[test]
fn file_can_undo_only_its_own_edits() {
    run("start 1 ann:a:admin eva::admin
         start 2
         edit 1
         edit 2 ann:a:admin eva::admin
         expect -
         edit 1 ann:a:admin eva::admin
         expect - ann:a:admin eva::admin
         edit 1 ann:b:admin
         api - ann:c:admin
         edit 1 ann:a:admin
         expect - ann:c:admin");
}

#[test]
fn a_new_credential_restores_a_removed_user() {
    let mut access = run("start 1 ann:a:admin eva::admin
                          api -
                          start 1 ann:b:admin eva::admin
                          expect - ann:b:admin");
    let mut file = users("ann:b:admin eva::admin");
    file.users.get_mut("eva").unwrap().insert(CREATED.to_owned(), 1.into());
    import(&mut access, 1, 1, file.clone(), true);
    assert_eq!(access.entries, file);
}

#[test]
fn an_edit_of_a_shared_file_applies_once() {
    let mut access = run("start 1 ann:a:metrics");
    import(&mut access, 2, 1, users("ann:a:metrics"), false);
    import(&mut access, 1, 1, users("ann:a:admin"), true);
    access.replace(users("ann:a:metrics"), None);
    import(&mut access, 2, 1, users("ann:a:admin"), true);
    assert_eq!(access.entries, users("ann:a:metrics"));
}

#[test]
fn role_removal_affects_users_of_other_files() {
    let mut access = Access::default();
    let with_user = Entries::parse("roles.shop.grants = []\nusers.ann.roles = ['shop']").unwrap();
    import(&mut access, 1, 1, Entries::parse("roles.shop.grants = []").unwrap(), false);
    import(&mut access, 2, 2, with_user.clone(), false);
    import(&mut access, 1, 1, Entries::default(), true);
    import(&mut access, 3, 3, with_user, false);
    assert_eq!(access.entries, Entries::parse("users.ann.roles = []").unwrap());
}

#[test]
fn a_revocation_lasts_until_its_token_has_expired() {
    let mut access = Access::default();
    for text in ["revoked = { a = 99, b = 100 }", "", "revoked = { c = 200 }"] {
        import(&mut access, 1, 1, Entries::parse(text).unwrap(), true);
    }
    assert_eq!(Vec::from_iter(access.entries.revoked.keys()), ["b", "c"]);
}

#[test]
fn oversized_truncated_and_future_values_are_refused() {
    let mut access = run("start 1 ann:a:admin\nedit 1 bob::admin");
    let bytes = access.encode().unwrap();
    assert!((1..bytes.len()).all(|end| Access::decode(bytes.slice(..end)).is_err()));
    assert!(Access::decode([&[ACCESS.current + 1], &bytes[1..]].concat().into()).is_err());
    access.entries.revoked.insert("x".repeat(MAX_BYTES), 1);
    assert!(access.encode().unwrap_err().to_string().contains("the limit is 524288"));
}

#[test]
fn stored_fingerprints_keep_their_meaning() {
    let file = Entries::parse("roles.r.grants = [{ verbs = ['read'], keyspaces = '*' }]").unwrap();
    assert!(file.fingerprints().contains(&0x97de_919c_c7da_85bd));
}

fn with_old_password(new: &str, old: &str) -> Entries {
    let mut entries = users(new);
    let old = users(old).users["ann"][PASSWORD].clone();
    entries.users.get_mut("ann").unwrap().insert(OLD_PASSWORD.to_owned(), old);
    entries
}

#[test]
fn rotation_in_a_file_keeps_only_a_password_that_is_in_force() {
    let rotated = with_old_password("ann:c:admin", "ann:a:admin");
    for (before, expected) in [
        ("expect - ann:a:admin", rotated.clone()),
        ("api - ann:b:admin", with_old_password("ann:c:admin", "ann:b:admin")),
        ("api -", users("ann:c:admin")),
    ] {
        let mut access = run(&format!("start 1 ann:a:admin\n{before}"));
        access.upgrade();
        import(&mut access, 1, 1, rotated.clone(), true);
        assert_eq!(access.entries.text(), expected.text(), "{before}");
    }
}

#[test]
fn new_password_in_a_file_ends_a_rotation() {
    let mut access = run("start 1 ann:a:admin");
    access.replace(with_old_password("ann:b:admin", "ann:a:admin"), None);
    assert!(access.encode().unwrap_err().to_string().contains("needs feature level 6"));
    access.upgrade();
    import(&mut access, 1, 1, users("ann:c:admin"), true);
    assert_eq!(access.entries.text(), users("ann:c:admin").text());
}

#[test]
fn first_file_of_a_member_only_seeds() {
    let mut access = run("start 1 ann:a:metrics");
    access.require_logins(NodeId::new(2).unwrap());
    import(&mut access, 2, 2, users("ann:b:admin"), false);
    assert_eq!(access.entries.text(), users("ann:a:metrics").text());
}

#[test]
fn version_2_keeps_its_meaning() {
    let stored = Bytes::from(
        std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/users-2")).unwrap(),
    );
    let access = Access::decode(stored.clone()).unwrap();
    assert_eq!(access.encode().unwrap(), stored);
    assert!(access.requires_logins());
    let mut policy = crate::Policy::parse(&access.entries.text()).unwrap();
    policy.grant_times = access.grant_times();
    let [new, old] = &policy.user("shop").unwrap().passwords[..] else { panic!("not two") };
    assert!(new.is_of(b"new") && old.is_of(b"old"));
    // The role `late` was given to a user from the first file in 2027.
    let identity = policy.log_in("ann").unwrap().identity;
    let history = crate::ReadHistory::of(&identity, &policy, u64::MAX);
    let allowed = |at_ms| history.allowed("default", b"k", kvorum_core::Verbs::READ, at_ms);
    assert!(!allowed(1_790_000_000_000) && allowed(1_810_000_000_000));
}

#[test]
fn another_file_of_a_member_removes_nobody() {
    let mut access = run("start 1 ann:a:admin");
    let entries = users("rescue:a:admin");
    let path = "/elsewhere".to_owned();
    let file =
        UsersFile { id: 9, path, previous: entries.clone(), entries, ..UsersFile::default() };
    access.import(&file, NodeId::new(1), 100);
    assert_eq!(access.entries.text(), users("ann:a:admin rescue:a:admin").text());
}

#[test]
fn edit_made_while_logins_were_off_counts() {
    let mut access = run("start 1 ann:a:admin bob:a:admin");
    assert!(access.withdraw_requirement(NodeId::new(1).unwrap()) && !access.requires_logins());
    import(&mut access, 1, 1, users("bob:a:admin"), false);
    assert_eq!(access.entries.text(), users("bob:a:admin").text());
    assert!(access.requires_logins());
}

#[test]
fn edit_of_a_list_brings_back_nothing_that_was_revoked() {
    let entries = |roles: &str, verbs: &str| {
        let grants = format!("[{{ keyspaces = '*', verbs = [{verbs}] }}]");
        Entries::parse(&format!("users.ann.roles = [{roles}]\nroles.r.grants = {grants}")).unwrap()
    };
    let mut access = Access::default();
    import(&mut access, 1, 1, entries("'admin', 'r'", "'read', 'write'"), false);
    access.replace(entries("'r'", "'read'"), None);
    import(&mut access, 1, 1, entries("'admin', 'r', 'metrics'", "'read', 'write', 'scan'"), true);
    assert_eq!(access.entries.text(), entries("'r', 'metrics'", "'read', 'scan'").text());
}
