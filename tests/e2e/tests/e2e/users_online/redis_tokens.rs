//! Tokens as passwords on the Redis port.

use kvorum_e2e::resp::Resp;

use super::*;

fn issue(cluster: &Cluster, arguments: &str, environment: &[(&str, &str)]) -> String {
    let environment = [environment, &[("KVORUM_JWT_SECRET", SECRET)]].concat();
    succeed(run(cluster.scratch(), &format!("token issue {arguments}"), &environment, ""))
}

fn logged_in(cluster: &Cluster, words: &[&str]) -> Resp {
    let mut resp = cluster.node(1).resp();
    assert_eq!(resp.say(words).error(), None);
    resp
}

fn fails_with(resp: &mut Resp, words: &[&str], beginning: &str) -> bool {
    resp.say(words).error().is_some_and(|error| error.starts_with(beginning))
}

#[test]
fn a_token_imports_and_exports_collections() {
    let cluster = start(1);
    let line = r#"{"key":"h","type":"hash","value":{"f":"v"}}"#;
    succeed(as_root(&cluster, 1, "keyspace create unnumbered", ""));
    for keyspace in ["default", "unnumbered"] {
        succeed(as_root(&cluster, 1, &format!("import - -k {keyspace}"), line));
        assert!(succeed(as_root(&cluster, 1, &format!("export -k {keyspace}"), "")).contains(line));
    }
}

#[test]
fn connection_has_token_roles_until_revocation() {
    let cluster = start(1);
    let root = |line: &str| succeed(as_root(&cluster, 1, line, ""));
    root("role add shop --prefix cart: --allow read,write");
    // Longer than any password.
    let token = issue(&cluster, &format!("root --role shop{}", " --role unknown".repeat(200)), &[]);
    let mut resp = logged_in(&cluster, &["AUTH", &token]);
    logged_in(&cluster, &["HELLO", "2", "AUTH", "root@default", &token]);
    assert!(fails_with(&mut cluster.node(1).resp(), &["AUTH", "ann", &token], "WRONGPASS"));
    let mut subscriber = logged_in(&cluster, &["AUTH", &token]);
    assert_eq!(subscriber.say(&["SUBSCRIBE", "cart:news"]).error(), None);
    assert_eq!(resp.say(&["ACL", "WHOAMI"]), Answer::Bulk(b"root".to_vec()));

    // A change of users must not give it the roles of its user.
    root("role grant shop --prefix price: --allow read");
    until("the grant is in force", || {
        (resp.say(&["GET", "price:1"]) == Answer::Null).then_some(())
    });
    assert!(fails_with(&mut resp, &["GET", "other"], "NOPERM"));

    fs::write(cluster.scratch().join("leaked"), &token).unwrap();
    root("token revoke --token-file leaked");
    until("the login ends", || fails_with(&mut resp, &["GET", "cart:1"], "NOAUTH").then_some(()));
    assert!(fails_with(&mut resp, &["AUTH", &token], "WRONGPASS"));
    let mut publisher = logged_in(&cluster, &["AUTH", &issue(&cluster, "root", &[])]);
    assert_eq!(publisher.say(&["PUBLISH", "cart:news", "secret"]).error(), None);
    assert!(subscriber.is_closed());
    let audit = fs::read_to_string(cluster.scratch().join("audit.log")).unwrap();
    assert!(!audit.contains("eyJ") && !cluster.node(1).log().contains("eyJ"));
}

#[test]
#[ignore = "slow"]
fn only_invalid_tokens_count_toward_login_throttle() {
    let cluster = start(1);
    let token = issue(&cluster, "root", &[]);
    let wrong = issue(&cluster, "root --audience other", &[]);
    succeed(as_root(&cluster, 1, "user add ann", &wrong));
    // A password may look like a token.
    logged_in(&cluster, &["AUTH", "ann", &wrong]);
    for _ in 0..20 {
        logged_in(&cluster, &["AUTH", &token]);
    }
    let mut resp = cluster.node(1).resp();
    until("a right token is throttled", || {
        assert!(resp.say(&["AUTH", &wrong]).error().is_some());
        resp.say(&["AUTH", &token]).error()?.contains("too many logins").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_login_ends_when_its_token_expires() {
    let Some(faketime) = crate::faults::faketime() else {
        return eprintln!("skipped: this needs faketime");
    };
    let cluster = start(1);
    // A token is accepted for a minute after its end.
    let earlier = [("LD_PRELOAD", faketime.to_str().unwrap()), ("FAKETIME", "-60")];
    let mut resp = cluster.node(1).resp();
    until("a token logs in", || {
        resp.say(&["AUTH", &issue(&cluster, "root --ttl 2s", &earlier)]).is_ok().then_some(())
    });
    until("the login ends", || fails_with(&mut resp, &["GET", "k"], "NOAUTH").then_some(()));
}
