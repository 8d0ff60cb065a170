//! TLS: who gets in, who does not, and certificates that change while everything runs.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use kvorum_client::{ClientFiles, ClientTls, Options};
use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Dev, Plan, Process, Rpc, exec, http, run_with, until};
use rustix::process::Signal;

/// The certificates of a cluster, made by `kvorum cert`.
struct Certs {
    dir: PathBuf,
}

impl Certs {
    fn new(dir: PathBuf) -> Certs {
        let certs = Certs { dir };
        certs.run("init", &[]);
        certs
    }

    fn run(&self, command: &str, arguments: &[&str]) {
        let dir = self.dir.to_str().unwrap();
        let output = exec("cert", &[&[command, "--dir", dir][..], arguments].concat());
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    fn file(&self, name: &str) -> String {
        self.dir.join(name).to_str().unwrap().to_owned()
    }

    /// Issues the certificate of a node and puts it into the node's settings.
    fn give(&self, cluster: &mut Cluster, id: u32, lifetime: &str) {
        self.run("issue", &["--node", &format!("node-{id}"), "--lifetime", lifetime]);
        let node = cluster.node_mut(id);
        node.set("tls_ca", &self.file("ca.crt"));
        node.set("tls_cert", &self.file(&format!("node-{id}.crt")));
        node.set("tls_key", &self.file(&format!("node-{id}.key")));
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A cluster whose nodes have certificates, serving.
fn secure_cluster(nodes: u32) -> (Cluster, Certs) {
    let mut cluster = Plan::nodes(nodes).prepare();
    let certs = Certs::new(cluster.scratch().join("certs"));
    for id in 1..=nodes {
        certs.give(&mut cluster, id, "365d");
        cluster.node_mut(id).start();
    }
    await_all(&cluster, &certs);
    // The first node may know earlier than others that all are there.
    for id in 1..=nodes {
        let port = cluster.node(id).ports().http;
        let is_ready = || curl(&certs, port, "/readyz", &["--fail"]).status.success();
        until("every node serves", || is_ready().then_some(()));
    }
    (cluster, certs)
}

/// Waits until `kvorum status` has nothing to complain about.
fn await_all(cluster: &Cluster, certs: &Certs) {
    until("all nodes are up", || {
        let output = ask(cluster, certs, "status", &[]);
        output.status.success().then_some(())
    });
}

/// Runs a command against the first node.
fn ask(cluster: &Cluster, certs: &Certs, command: &str, arguments: &[&str]) -> Output {
    let endpoint = format!("https://127.0.0.1:{}", cluster.node(1).ports().grpc);
    let ca = certs.file("ca.crt");
    exec(command, &[arguments, &["--endpoint", &endpoint, "--tls-ca", &ca]].concat())
}

fn curl(certs: &Certs, port: u16, path: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--max-time", "10"]);
    command.args(["--cacert", &certs.file("ca.crt")]).args(arguments);
    command.arg(format!("https://127.0.0.1:{port}{path}")).output().expect("curl is installed")
}

fn redis_cli(certs: &Certs, port: u16) -> Command {
    let mut command = Command::new("redis-cli");
    command.args(["--tls", "--cacert", &certs.file("ca.crt"), "-p", &port.to_string()]);
    command
}

/// Waits until a node has said this in its log.
fn await_log(cluster: &Cluster, id: u32, words: &str) {
    let what = format!("node {id} says {words:?}");
    until(&what, || cluster.node(id).log().contains(words).then_some(()));
}

#[test]
fn every_client_reaches_a_cluster_with_certificates() {
    let (cluster, certs) = secure_cluster(3);
    let ports = cluster.node(2).ports();
    let set = redis_cli(&certs, ports.resp).args(["SET", "greeting", "hello"]).output();
    assert_eq!(text(&set.expect("redis-cli is installed").stdout).trim(), "OK");

    let got = curl(&certs, ports.http, "/v1/keyspaces/default/keys/greeting", &[]);
    assert!(text(&got.stdout).contains("hello"), "{got:?}");

    let files = ClientFiles { ca: certs.file("ca.crt").into(), own: None };
    let tls = Some(ClientTls::open(&files, &["h2"]).unwrap());
    let options = Options::new([format!("127.0.0.1:{}", ports.grpc)]);
    let found = Rpc::of(Options { tls, ..options }).get("greeting").unwrap();
    assert_eq!(found.unwrap().value, "hello");

    let got = ask(&cluster, &certs, "get", &["greeting"]);
    assert_eq!(text(&got.stdout).trim(), "hello", "{got:?}");
    // A value that is longer than what is sealed at once.
    let long = "x".repeat(900_000);
    let path = cluster.scratch().join("long");
    fs::write(&path, &long).unwrap();
    let mut set = redis_cli(&certs, ports.resp);
    set.args(["-x", "SET", "long"]).stdin(fs::File::open(&path).unwrap());
    assert_eq!(text(&set.output().unwrap().stdout).trim(), "OK");
    let got = redis_cli(&certs, ports.resp).args(["GET", "long"]).output().unwrap();
    assert!(text(&got.stdout).trim() == long, "{} bytes came back", got.stdout.len());

    let endpoint = format!("rediss://127.0.0.1:{}", ports.resp);
    let ca = certs.file("ca.crt");
    let load = ["--endpoint", &endpoint, "--tls-ca", &ca, "--operations", "2000", "--keys", "100"];
    let bench = exec("bench", &[&load[..], &["--pipeline", "16"]].concat());
    assert!(bench.status.success(), "{bench:?}");
}

#[test]
#[ignore = "slow"]
fn plaintext_clients_get_error_or_disconnect() {
    let (cluster, _certs) = secure_cluster(1);
    let ports = cluster.node(1).ports();
    let answer = Resp::connect(ports.resp).unwrap().say(&["PING"]);
    assert!(answer.error().is_some_and(|text| text.contains("TLS")), "{answer:?}");
    let answer = http::get(ports.http, "/readyz").unwrap();
    assert_eq!(answer.status, 400);
    assert!(answer.text().contains("https://"), "{}", answer.text());
    let said = http::exchange(ports.peer, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap_or_default();
    assert_eq!(text(&said), "");
    for port in [ports.grpc, ports.http] {
        let target = ["--endpoint", &format!("127.0.0.1:{port}"), "--timeout", "5s"];
        for command in [&["get", "k"][..], &["put", "k", "v"], &["incr", "k"], &["status"]] {
            let (code, told) = run_with(&[command, &target].concat(), &[], "");
            assert!(code == 3 && told.contains("--tls-ca") && !told.contains("unknown"), "{told}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn client_reports_plaintext_port_and_rejected_certificate() {
    let plain = Plan::nodes(1).start();
    let (secure, certs) = secure_cluster(1);
    let told = text(&ask(&plain, &certs, "put", &["k", "v", "--timeout", "5s"]).stderr);
    assert!(told.contains("does not use TLS") && !told.contains("unknown"), "{told}");

    let others = Certs::new(secure.scratch().join("others"));
    others.run("issue", &["--user", "ann@example.org"]);
    let [cert, key] =
        ["crt", "key"].map(|kind| others.file(&format!("user-ann@example.org.{kind}")));
    let put = ["k", "v", "--tls-cert", &cert, "--tls-key", &key, "--timeout", "5s"];
    // A loaded server may answer later than the client waits for its verdict.
    let told = until("the certificate is named", || {
        Some(text(&ask(&secure, &certs, "put", &put).stderr))
            .filter(|told| told.contains("client certificate"))
    });
    assert!(told.contains("executed: no"), "{told}");
}

#[test]
#[ignore = "slow"]
fn healthcheck_works_with_wildcard_certificates() {
    for hosts in ["*.db.example, db.example,", "*.db.example"] {
        let mut cluster = Plan::nodes(1).prepare();
        let certs = Certs::new(cluster.scratch().join("certs"));
        certs.run("issue", &["--node", "node-1", "--host", hosts]);
        certs.give(&mut cluster, 1, "1d");
        cluster.node_mut(1).start();
        let port = cluster.node(1).ports().http.to_string();
        let [ca, cert, key] = ["ca.crt", "node-1.crt", "node-1.key"].map(|name| certs.file(name));
        let flags = ["--http-port", &port, "--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
        until("healthcheck passes", || exec("healthcheck", &flags).status.success().then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn peer_ports_require_node_certificate() {
    let (cluster, certs) = secure_cluster(1);
    let ports = cluster.node(1).ports();
    assert!(!curl(&certs, ports.peer, "/", &[]).status.success());
    await_log(&cluster, 1, "peer sent no certificates");

    certs.run("issue", &["--user", "alice"]);
    let cert = certs.file("user-alice.crt");
    let key = certs.file("user-alice.key");
    let alice = ["--cert", &cert, "--key", &key];
    // The log speaks of such things once in a second.
    until("alice's certificate is refused by name", || {
        assert!(!curl(&certs, ports.peer, "/", &alice).status.success());
        cluster.node(1).log().contains("its certificate is for user alice").then_some(())
    });

    let peer = format!("--endpoint=127.0.0.1:{}", ports.peer);
    let ca = certs.file("ca.crt");
    for identity in [&[][..], &["--tls-cert", &cert, "--tls-key", &key]] {
        let get = [&["k", &peer, "--tls-ca", &ca, "--timeout", "10s"], identity].concat();
        let told = text(&exec("get", &get).stderr);
        assert!(told.contains("peer port"), "{told}");
    }

    let introduction = cluster.scratch().join("introduction");
    // A message of three bytes: the name, which is field 2, is "x".
    fs::write(&introduction, b"\0\0\0\0\x03\x12\x01x").unwrap();
    let message = format!("@{}", introduction.display());
    let grpc = ["--http2", "-i", "-H", "content-type: application/grpc", "--data-binary", &message];
    let path = "/kvorum.peer.v1.Introduction/Hello";
    let refused = curl(&certs, ports.grpc, path, &[&grpc[..], &alice].concat());
    assert!(text(&refused.stdout).contains("grpc-status: 7"), "{refused:?}");
    let path = "/kvorum.peer.v1.Diagnostics/GetLog";
    // This is refused by its headers, and curl 7.88 loses a response that overtakes its upload.
    let grpc = ["--http2", "-i", "-H", "content-type: application/grpc", "-X", "POST"];
    let refused = curl(&certs, ports.grpc, path, &[&grpc[..], &alice].concat());
    assert!(text(&refused.stdout).contains("grpc-status: 7"), "{refused:?}");
    // The same certificate is good for what users do.
    assert!(curl(&certs, ports.http, "/readyz", &alice).status.success());
}

#[test]
#[ignore = "slow"]
fn rejects_node_with_foreign_or_expired_certificate() {
    let mut cluster = Plan::nodes(3).prepare();
    let certs = Certs::new(cluster.scratch().join("certs"));
    let others = Certs::new(cluster.scratch().join("others"));
    certs.give(&mut cluster, 1, "365d");
    others.give(&mut cluster, 2, "365d");
    certs.give(&mut cluster, 3, "1s");
    let short = certs.file("node-3.crt");
    until("the certificate expires", || {
        (exec("cert", &["show", &short]).status.code() == Some(1)).then_some(())
    });
    for id in 1..=3 {
        cluster.node_mut(id).start();
    }
    await_log(&cluster, 1, "UnknownIssuer");
    until("the expired certificate is refused", || {
        let log = cluster.node(1).log();
        (log.contains("Expired") || log.contains("certificate expired")).then_some(())
    });
    await_log(&cluster, 3, "has expired; TLS connections will fail");
    // Renewed, it is taken over by the running node; and so is the right authority.
    certs.run("issue", &["--node", "node-3"]);
    cluster.node_mut(2).kill();
    certs.give(&mut cluster, 2, "365d");
    cluster.node_mut(2).start();
    await_all(&cluster, &certs);
}

#[test]
#[ignore = "slow"]
fn handshakes_that_never_end_hold_up_nobody() {
    let (cluster, certs) = secure_cluster(1);
    let ports = cluster.node(1).ports();
    let mut idle = Vec::new();
    for port in [ports.resp, ports.http, ports.grpc, ports.peer] {
        for _ in 0..25 {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            // The beginning of a handshake record that says it is longer.
            stream.write_all(&[22, 3, 1, 2, 0, 1]).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            idle.push(stream);
        }
    }
    let pong = redis_cli(&certs, ports.resp).arg("PING").output().unwrap();
    assert_eq!(text(&pong.stdout).trim(), "PONG");
    assert!(curl(&certs, ports.http, "/readyz", &[]).status.success());
    for mut stream in idle {
        // Closed, with an alert or without one; a timeout is an error.
        let mut rest = Vec::new();
        let ended = stream.read_to_end(&mut rest);
        let reset =
            ended.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset);
        assert!(ended.is_ok() || reset, "{ended:?}");
    }
}

/// A connection of redis-cli that stays open.
struct Session {
    _process: Process,
    commands: std::process::ChildStdin,
    answers: BufReader<std::process::ChildStdout>,
}

impl Session {
    fn open(certs: &Certs, port: u16) -> Session {
        let mut command = redis_cli(certs, port);
        let mut process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let commands = process.take_stdin();
        let answers = BufReader::new(process.take_stdout());
        Session { _process: process, commands, answers }
    }

    fn say(&mut self, command: &str) -> String {
        writeln!(self.commands, "{command}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        answer.trim().to_owned()
    }
}

/// The day on which the certificate ends that a port shows.
fn shown_end(certs: &Certs, port: u16) -> Option<String> {
    let output = curl(certs, port, "/readyz", &["--verbose"]);
    let said = text(&output.stderr);
    said.lines().find_map(|line| Some(line.split_once("expire date:")?.1.trim().to_owned()))
}

#[test]
#[ignore = "slow"]
fn certificate_reloads_without_dropping_connections() {
    let (cluster, certs) = secure_cluster(1);
    let ports = cluster.node(1).ports();
    let mut session = Session::open(&certs, ports.resp);
    let id = session.say("CLIENT ID");
    let before = shown_end(&certs, ports.http).expect("curl tells the end of a certificate");

    let metric = |line: &str| {
        let page = text(&curl(&certs, ports.http, "/metrics", &[]).stdout);
        page.lines().any(|found| found.starts_with(line)).then_some(())
    };
    let cert = certs.file("node-1.crt");
    let good = fs::read(&cert).unwrap();
    fs::write(&cert, "no certificate").unwrap();
    until("the file is found to be broken", || metric("kvorum_certificate_files_unusable 1"));
    await_log(&cluster, 1, "keeping the previous certificate");
    assert_eq!(shown_end(&certs, ports.http).as_ref(), Some(&before));
    fs::write(&cert, good).unwrap();
    until("the file is whole again", || metric("kvorum_certificate_files_unusable 0"));

    certs.run("issue", &["--node", "node-1", "--lifetime", "7d"]);
    until("the new certificate is shown", || {
        shown_end(&certs, ports.http).filter(|end| *end != before)
    });
    assert_eq!(session.say("CLIENT ID"), id, "the connection is the same");
    until("the status speaks of the certificate", || {
        let status = text(&ask(&cluster, &certs, "status", &[]).stdout);
        status.contains("the certificate of node 1 expires in 6 days").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn ca_rotates_while_nodes_run() {
    let (mut cluster, certs) = secure_cluster(3);
    let next = Certs::new(cluster.scratch().join("next"));
    let both = [certs.file("ca.crt"), next.file("ca.crt")].map(|path| fs::read(path).unwrap());
    fs::write(certs.file("ca.crt"), both.concat()).unwrap();
    for id in 1..=3 {
        await_log(&cluster, id, "reloaded the node certificate");
    }
    cluster.node_mut(3).stop();
    next.give(&mut cluster, 3, "365d");
    let bundle = certs.file("ca.crt");
    cluster.node_mut(3).set("tls_ca", &bundle);
    cluster.node_mut(3).start();
    await_all(&cluster, &certs);
}

/// What a node that dials says before its first request, without TLS.
const HANDSHAKE_BYTES: usize = 16 + 32 + 2 * 32;

/// Passes on connections to a port, and keeps what was said first on each by who opened it.
fn listen_in(port: u16, said: &Arc<Mutex<Vec<Vec<u8>>>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    let said = Arc::clone(said);
    thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let Ok(mut server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            let mut back = server.try_clone().unwrap();
            let mut to = client.try_clone().unwrap();
            thread::spawn(move || std::io::copy(&mut back, &mut to));
            let said = Arc::clone(&said);
            thread::spawn(move || {
                let mut heard = Vec::new();
                let mut piece = [0; 4096];
                while let Ok(length @ 1..) = client.read(&mut piece) {
                    heard.extend_from_slice(&piece[..length]);
                    if server.write_all(&piece[..length]).is_err() {
                        break;
                    }
                }
                said.lock().unwrap().push(heard);
            });
        }
    });
    own
}

#[test]
fn cluster_secret_authenticates_plaintext_peers_and_resists_replay() {
    let mut cluster = Plan::nodes(3).with("cluster_secret", "a secret of three nodes").prepare();
    let ports = cluster.node(2).ports();
    let said = Arc::new(Mutex::new(Vec::new()));
    let tapped = listen_in(ports.grpc, &said);
    let peers = cluster.peers().replace(&ports.grpc.to_string(), &tapped.to_string());
    cluster.node_mut(1).set_flag("peers", &peers);
    // The first call of node 1 must get through: it makes no other once node 2 has called it.
    cluster.node_mut(2).start();
    until("node 2 listens", || TcpStream::connect(("127.0.0.1", ports.grpc)).ok());
    cluster.start_all();
    let recorded = until("an introduction was recorded", || {
        said.lock().unwrap().pop().filter(|said| said.len() > HANDSHAKE_BYTES)
    });
    assert!(recorded.starts_with(b"kvorum secret 1\n"), "{}", recorded.escape_ascii());

    let answer = http::exchange(ports.grpc, &recorded[..HANDSHAKE_BYTES]).unwrap();
    assert_eq!(answer.len(), 32, "a new number, and no proof: {}", answer.escape_ascii());
    await_log(&cluster, 2, "it does not know the cluster_secret");

    let unauthenticated = http::exchange(ports.peer, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    assert_eq!(text(&unauthenticated.unwrap_or_default()), "");
    // Clients need no secret.
    assert!(cluster.node(2).rpc().put("greeting", "hello").is_ok());

    cluster.node_mut(3).stop();
    cluster.node_mut(3).set("cluster_secret", "the secret of somebody else");
    cluster.node_mut(3).start();
    await_log(&cluster, 3, "it does not accept the cluster_secret of this node");
}

#[test]
#[ignore = "slow"]
fn wrong_cluster_secret_fails_join_but_rotation_works() {
    const OLD: &str = "the secret of the cluster";
    const NEW: &str = "the secret of somebody else";
    let mut cluster = Plan::nodes(2).with("cluster_secret", OLD).prepare();
    let certs = Certs::new(cluster.scratch().join("certs"));
    for id in 1..=2 {
        certs.give(&mut cluster, id, "365d");
        cluster.node_mut(id).start();
    }
    await_all(&cluster, &certs);

    cluster.joiner(1).set("cluster_secret", NEW);
    certs.give(&mut cluster, 3, "365d");
    let refusal = cluster.node(3).refuse();
    let is_clear = refusal.sentence.contains("cluster_secret of this node differs");
    assert!(refusal.code == Some(78) && is_clear, "{refusal:?}");
    assert!(!text(&ask(&cluster, &certs, "status", &[]).stdout).contains("node-3"));

    cluster.node_mut(3).set("former_cluster_secret", OLD);
    cluster.node_mut(3).start();
    await_log(&cluster, 3, "serving in a cluster of 3 nodes");
    await_all(&cluster, &certs);

    cluster.node_mut(3).stop();
    cluster.node_mut(3).unset("former_cluster_secret");
    cluster.node_mut(3).start();
    for asked in [1, 3] {
        let endpoint = cluster.node(asked).endpoint();
        until("the status names the node with the wrong secret", || {
            let output =
                exec("status", &["--endpoint", &endpoint, "--tls-ca", &certs.file("ca.crt")]);
            let is_named = text(&output.stdout).contains("the cluster_secret of node 3 differs");
            (is_named && output.status.code() == Some(3)).then_some(())
        });
    }

    cluster.node_mut(3).stop();
    cluster.node_mut(3).set("cluster_secret", OLD);
    cluster.node_mut(3).start();
    await_all(&cluster, &certs);
}

#[test]
#[ignore = "slow"]
fn dev_makes_a_secure_cluster_that_commands_find() {
    let dev = Dev::start(&["--secure", "--auto-ports", "--base-port-offset", "12000"]);
    let ready = dev.event("ready");
    let path = |name: &str| ready["tls"][name].as_str().unwrap().to_owned();
    let key = fs::metadata(path("key")).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&key) & 0o777, 0o600);
    let put = dev.exec("put", &["greeting", "hello"]);
    assert!(put.status.success(), "{put:?}");
    let got = dev.exec("get", &["greeting", "--node", "3"]);
    assert_eq!(text(&got.stdout).trim(), "hello", "{got:?}");
    let http = ready["nodes"][0]["http"].as_str().unwrap();
    let port = http.rsplit_once(':').unwrap().1.parse().unwrap();
    let certs = Certs { dir: Path::new(&path("ca")).parent().unwrap().to_owned() };
    assert!(curl(&certs, port, "/readyz", &[]).status.success());
    let key = "/v1/keyspaces/default/keys/greeting";
    let unauthenticated = curl(&certs, port, key, &[]);
    assert!(text(&unauthenticated.stdout).contains("NOAUTH"), "{unauthenticated:?}");
    let token = fs::read_to_string(path("token")).unwrap();
    let known = curl(&certs, port, key, &["-H", &format!("authorization: Bearer {token}")]);
    assert!(text(&known.stdout).contains("hello"), "{known:?}");
    dev.signal(Signal::INT);
    assert_eq!(dev.wait().0.code(), Some(0));
}
