//! Tests of authentication and hot reload.

use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap};
use tokio::task::JoinSet;

use super::testing::{SECRET, World, basic, first_keys};
use super::*;
use crate::login_throttle::Origin;
use crate::tokens::tests::Pairs;
use crate::tokens::{Audience, Claims, issue};
use crate::{Editor, Privilege};

fn token(change: impl FnOnce(&mut Claims)) -> String {
    let now = now_s();
    let mut claims = Claims {
        sub: "ann".to_owned(),
        iss: "kvorum".to_owned(),
        aud: Audience::One("shop".to_owned()),
        exp: now + 600,
        nbf: now,
        jti: Some("1".to_owned()),
        roles: None,
        is_backdated: false,
    };
    change(&mut claims);
    issue(SECRET, &claims).unwrap()
}

async fn admitted(world: &World, value: &str, need: Privilege) -> Outcome<Option<String>> {
    let mut headers = HeaderMap::new();
    if !value.is_empty() {
        headers.insert(AUTHORIZATION, value.parse().unwrap());
    }
    let admitted = world.authenticator.admit(need, "GET /x", &headers, &Extensions::new()).await;
    admitted.map(|identity| identity.user().map(str::to_owned))
}

#[tokio::test]
async fn request_needs_valid_credentials_and_permissions() {
    let world = World::new();
    for (value, need, expected) in [
        (String::new(), Privilege::Nothing, Ok("")),
        (String::new(), Privilege::User, Err("NOAUTH")),
        (basic("ann", "password"), Privilege::User, Ok("ann")),
        (basic("ann", "passwort"), Privilege::User, Err("NOAUTH")),
        (basic("eve", "password"), Privilege::User, Err("NOAUTH")),
        (basic("ann", "password"), Privilege::Metrics, Err("NOPERM")),
        (basic("nobody", "password"), Privilege::User, Err("NOPERM")),
        (basic("admin", "password"), Privilege::Admin, Ok("admin")),
        (format!("Bearer {}", token(|_| {})), Privilege::User, Ok("ann")),
        (format!("Bearer {}", token(|claims| claims.exp = 5)), Privilege::User, Err("NOAUTH")),
        ("Bearer x.y.z".to_owned(), Privilege::User, Err("NOAUTH")),
    ] {
        let seen = admitted(&world, &value, need).await;
        let seen = seen.as_ref().map(|user| user.as_deref().unwrap_or_default());
        assert_eq!(seen.map_err(Error::code), expected, "{value} {need:?}");
    }
    let record = world.record();
    for told in
        ["\"login_failed\",\"user\":\"ann\"", "it has expired", "\"admin\",\"user\":\"admin\""]
    {
        assert!(record.contains(told), "{told}\n{record}");
    }
    for secret in ["passwor", "argon2id", "Bearer", "eyJ"] {
        assert!(!record.contains(secret), "{secret}\n{record}");
    }
}

#[tokio::test]
async fn wrong_credentials_all_get_same_error() {
    let world = World::new();
    let mut told = Vec::new();
    for value in [basic("ann", "x"), basic("eve", "x"), "Bearer x".to_owned()] {
        told.push(admitted(&world, &value, Privilege::User).await.unwrap_err().to_string());
    }
    assert!(told.iter().all(|text| *text == told[0]), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn password_guessing_is_throttled_per_address() {
    let world = World::new();
    let from = Some(IpAddr::from([10, 0, 0, 1]));
    let guess = async |password: &str, from| {
        let user = "ann".to_owned();
        let password = password.as_bytes().to_vec();
        world.authenticator.identify(Credentials::Password { user, password }, from).await
    };
    for _ in 0..10 {
        guess("x", from).await.unwrap_err();
    }
    let told = guess("password", from).await.unwrap_err().to_string();
    assert!(told.contains("too many logins"), "even the right one: {told}");
    assert!(guess("password", Some(IpAddr::from([10, 0, 0, 2]))).await.is_ok());
    let told = guess("password", from).await.unwrap_err().to_string();
    assert!(told.contains("too many logins"), "although it is cached by now: {told}");
}

fn password_login(
    world: &World,
    password: String,
    last_byte: u8,
) -> impl Future<Output = Outcome<Login>> + use<> {
    let authenticator = world.authenticator.clone();
    let credentials = Credentials::Password { user: "ann".to_owned(), password: password.into() };
    async move { authenticator.identify(credentials, Some([10, 0, 0, last_byte].into())).await }
}

#[tokio::test(start_paused = true)]
async fn throttles_concurrent_guesses_but_not_valid_logins() {
    let world = World::new();
    let logins = (0..100).map(|_| password_login(&world, "password".to_owned(), 1));
    assert!(JoinSet::from_iter(logins).join_all().await.iter().all(Result::is_ok));

    let guesses = (0..100).map(|number| password_login(&world, format!("guess {number}"), 2));
    let refusals = JoinSet::from_iter(guesses).join_all().await;
    let is_checked = |refusal: &&Outcome<Login>| {
        !refusal.as_ref().unwrap_err().to_string().contains("too many logins")
    };
    let checked = refusals.iter().filter(is_checked).count();
    assert!((10..10 + HASHES_AT_ONCE).contains(&checked), "{checked}");
}

#[tokio::test(start_paused = true)]
async fn uncached_guess_counts_even_when_cancelled() {
    let world = World::new();
    password_login(&world, "password".to_owned(), 1).await.unwrap();
    let busy = world.authenticator.0.hashing.acquire_many(2).await.unwrap();
    for number in 0..10 {
        let guess = password_login(&world, format!("guess {number}"), 2);
        assert!(tokio::time::timeout(Duration::ZERO, guess).await.is_err());
    }
    drop(busy);
    let told = password_login(&world, "password".to_owned(), 2).await.unwrap_err().to_string();
    assert!(told.contains("too many logins"), "{told}");
}

#[tokio::test]
async fn token_verified_during_key_withdrawal_is_rejected() {
    let world = World::new();
    let pairs = Pairs::new();
    let authenticator = &world.authenticator;
    authenticator.put_keys(KeySet::parse(pairs.set.to_string().as_bytes()).unwrap());
    let token = pairs.es256(&serde_json::json!({ "alg": "ES256", "kid": "e" }));
    authenticator.by_token(&token, None).await.unwrap();
    // As if the verification had ended only after the withdrawal.
    let verified = authenticator.checked().clone();
    authenticator.put_keys(KeySet::default());
    *authenticator.checked() = verified;
    authenticator.by_token(&token, None).await.unwrap_err();
}

#[tokio::test]
async fn blank_users_file_removes_nobody() {
    let world = World::new();
    for (text, keeps) in [("", true), ("\n# Users.\n", true), ("[users]\n", false)] {
        std::fs::write(world.file(), text).unwrap();
        world.authenticator.reload().unwrap();
        assert_eq!(world.authenticator.by_name("admin").is_ok(), keeps, "{text:?}");
    }
}

#[tokio::test]
async fn reload_applies_valid_edits_and_rejects_invalid() {
    let world = World::new();
    let bearer = format!("Bearer {}", token(|_| {}));
    assert!(admitted(&world, &bearer, Privilege::User).await.is_ok());
    tokio::spawn(world.authenticator.clone().follow());
    let text = std::fs::read_to_string(world.file()).unwrap();
    let changed = async |text: String| {
        let before = world.authenticator.generation();
        // As the commands do it: nobody sees half a file.
        let new = world.file().with_extension("new");
        std::fs::write(&new, text).unwrap();
        std::fs::rename(new, world.file()).unwrap();
        while world.authenticator.generation() == before {
            tokio::task::yield_now().await;
        }
    };
    changed(format!("{text}\n[revoked]\n\"1\" = 1900000000\n")).await;
    assert!(admitted(&world, &bearer, Privilege::User).await.is_err(), "it was revoked");
    std::fs::write(world.file(), "[users.ann\n").unwrap();
    let generation = world.authenticator.generation();
    assert!(world.authenticator.reload().unwrap_err().contains("line 1"));
    assert_eq!(world.authenticator.generation(), generation);
    assert!(admitted(&world, &basic("ann", "password"), Privilege::User).await.is_ok());
}

#[test]
fn invalid_users_file_does_not_block_key_reload() {
    let world = World::new();
    let keys = world.file().with_extension("keys");
    let set = |id: &str| {
        let set = format!(r#"{{"keys":[{{"kty":"RSA","kid":"{id}","n":"AQAB","e":"AQAB"}}]}}"#);
        std::fs::write(&keys, set).unwrap();
    };
    set("stolen");
    let settings = Settings {
        users_file: Some(world.file().as_path().into()),
        keys: Some(KeySource::File(keys.as_path().into())),
        ..Settings::default()
    };
    let authenticator = Authenticator::start(settings, Tokens::new(None, "", "")).unwrap();
    std::fs::write(world.file(), "[users.ann\n").unwrap();
    set("new");
    assert!(authenticator.reload().unwrap_err().contains("users_file"));
    assert!(format!("{:?}", authenticator.0.keys.borrow()).contains("new"));
}

#[tokio::test]
async fn key_set_is_fetched_from_server() {
    use axum::routing::get;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let set = r#"{"keys":[{"kty":"RSA","kid":"new","n":"AQAB","e":"AQAB"}]}"#;
    let server = axum::Router::new().route("/keys", get(move || async move { set }));
    let served = tokio::spawn(async move { axum::serve(listener, server).await });
    let uri = format!("http://{address}/keys").parse().unwrap();
    let settings = Settings { keys: Some(KeySource::Server(uri)), ..Settings::default() };
    let authenticator = Authenticator::start(settings, Tokens::new(None, "", "")).unwrap();
    assert!(first_keys(authenticator).await.contains("new"));
    served.abort();
}

#[tokio::test(start_paused = true)]
async fn login_during_startup_waits_for_cluster_users() {
    let running = World::new();
    let starting = World::new();
    let author = Author { identity: Identity::named("admin"), from: None };
    let remove = |editor: &mut Editor| editor.remove_user("ann");
    running.authenticator.change_users(author, String::new(), remove).await.unwrap();
    starting.authenticator.suspend("starting");
    assert_eq!(starting.authenticator.by_name("ann").unwrap_err().to_string(), "starting");
    let load = async {
        tokio::task::yield_now().await;
        starting.authenticator.adopt(running.authenticator.directory().snapshot().clone()).unwrap();
        starting.authenticator.resume();
    };
    let ann = format!("Bearer {}", token(|_| {}));
    let admin = basic("admin", "password");
    let login = |value| admitted(&starting, value, Privilege::User);
    let (ann, admin, ()) = tokio::join!(login(&ann), login(&admin), load);
    assert_eq!((ann.unwrap_err().code(), admin), ("NOAUTH", Ok(Some("admin".to_owned()))));
    assert!(starting.record().contains("metadata version 1 changed user ann"));
}

/// Whether `admin` gets in with `password` if that is set to `new` while the login is hashed.
fn logs_in_during_password_change(new: &str) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    runtime.block_on(async {
        let other = World::new();
        let author = Author { identity: Identity::named("admin"), from: None };
        let hash = crate::password::Hash::of(new.as_bytes()).unwrap();
        let change =
            move |editor: &mut Editor| editor.set_passwords("admin", std::slice::from_ref(&hash));
        other.authenticator.change_users(author, String::new(), change).await.unwrap();

        let world = World::new();
        // Occupies the only blocking thread, so that hashing ends after the change.
        let (release, released) = std::sync::mpsc::channel();
        tokio::task::spawn_blocking(move || released.recv());
        let admin = basic("admin", "password");
        let adopt = async {
            tokio::task::yield_now().await;
            world.authenticator.adopt(other.authenticator.directory().snapshot().clone()).unwrap();
            release.send(()).unwrap();
        };
        let (login, ()) = tokio::join!(admitted(&world, &admin, Privilege::User), adopt);
        login.is_ok()
    })
}

#[test]
fn login_succeeds_while_the_same_password_is_set_again() {
    assert!(logs_in_during_password_change("password"));
}

#[test]
fn login_fails_if_the_password_is_replaced_during_verification() {
    assert!(!logs_in_during_password_change("another"));
}

/// Runs `log_in` with a token whose key arrives after `meanwhile`.
async fn log_in_before_key_arrives<T>(
    log_in: impl AsyncFnOnce(&Authenticator, String) -> T,
    meanwhile: impl FnOnce(&Authenticator),
) -> (T, Authenticator) {
    let world = World::new();
    let keys = world.file().with_extension("keys");
    let old = r#"{"keys":[{"kty":"RSA","kid":"old","n":"AQAB","e":"AQAB"}]}"#;
    std::fs::write(&keys, old).unwrap();
    let settings = Settings {
        logins: Logins::Required,
        users_file: Some(world.file().as_path().into()),
        keys: Some(KeySource::File(keys.as_path().into())),
        ..Settings::default()
    };
    let authenticator =
        Authenticator::start(settings, Tokens::new(None, "kvorum", "shop")).unwrap();
    let pairs = Pairs::new();
    let token = pairs.es256(&serde_json::json!({ "alg": "ES256", "kid": "e" }));
    let rotate = async {
        authenticator.0.key_wanted.notified().await;
        meanwhile(&authenticator);
        tokio::task::yield_now().await;
        std::fs::write(&keys, pairs.set.to_string()).unwrap();
        authenticator.reload().unwrap();
    };
    // The login is polled first, so it sees each step.
    let (login, ()) = tokio::join!(biased; log_in(&authenticator, token), rotate);
    (login, authenticator)
}

async fn bearer_login(authenticator: &Authenticator, token: String) -> Outcome<Login> {
    authenticator.identify(Credentials::Bearer(token), None).await
}

fn expire(authenticator: &Authenticator) {
    authenticator.expire("stale".into());
}

#[tokio::test(start_paused = true)]
async fn token_waits_for_its_key_through_unrelated_reloads() {
    let reload = |authenticator: &Authenticator| authenticator.reload().unwrap();
    let (login, _) = log_in_before_key_arrives(bearer_login, reload).await;
    assert_eq!(login.unwrap().identity.user(), Some("ann"));
}

#[tokio::test(start_paused = true)]
async fn suspension_applies_to_a_token_that_waits_for_its_key() {
    let (login, _) = log_in_before_key_arrives(bearer_login, expire).await;
    assert!(matches!(login, Err(Error::NotServing(_))));
}

#[tokio::test(start_paused = true)]
async fn suspension_does_not_count_a_valid_token_as_a_wrong_password() {
    let from = IpAddr::from([10, 0, 0, 1]);
    let origin = Some(Origin::client(from));
    let log_in = async |authenticator: &Authenticator, token: String| {
        // One more failure would throttle the address.
        for _ in 0..9 {
            drop(authenticator.0.failures.begin(origin, tokio::time::Instant::now()));
        }
        let login = authenticator.cached_password("ann".to_owned(), token.into(), Some(from));
        authenticator.verify_password_or_token(*login.unwrap_err(), |_| true).await
    };
    let (login, authenticator) = log_in_before_key_arrives(log_in, expire).await;
    assert!(matches!(login, Err(Error::NotServing(_))));
    assert!(authenticator.0.failures.may_try(origin, tokio::time::Instant::now()));
}

#[tokio::test(start_paused = true)]
async fn forged_token_is_recorded_if_a_suspension_begins_during_its_wait() {
    let log_in = async |authenticator: &Authenticator, token: String| {
        let (signed, _) = token.rsplit_once('.').unwrap();
        bearer_login(authenticator, format!("{signed}.{}", "A".repeat(86))).await
    };
    let (login, authenticator) = log_in_before_key_arrives(log_in, expire).await;
    assert_eq!(authenticator.denials().latest(10).len(), 1);
    assert_eq!(login.unwrap_err().code(), "NOAUTH");
}

#[test]
fn roles_of_a_token_reveal_no_history_from_before_its_issue() {
    let policy = World::new().authenticator.policy();
    let now = now_s();
    let reads = |sub: &str, nbf: u64, at_s: u64| {
        let fresh = Claims::fresh(sub, "kvorum", "shop", Duration::from_secs(60)).unwrap();
        let claims = Claims { nbf, roles: Some(vec!["admin".to_owned()]), ..fresh };
        let identity = policy.log_in_with(&claims).unwrap().identity;
        let history = crate::ReadHistory::of(&identity, &policy, u64::MAX);
        history.allowed("default", b"k", kvorum_core::Verbs::READ, at_s * 1000)
    };
    assert!(reads("newcomer", now - 100, now - 99) && !reads("newcomer", now - 100, now - 101));
    assert!(reads("newcomer", 0, now + 600) && !reads("newcomer", 0, now - 1));
    // A user that the cluster knows has had the role since its grant.
    assert!(reads("admin", now, now - 101));
}
