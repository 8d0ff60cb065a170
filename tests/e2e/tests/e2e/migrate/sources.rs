//! Sources that hide keys, are busy, or announce addresses that their certificate lacks.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;

use super::*;

/// Starts a proxy on loopback that lets `edit` replace each command, and returns its URL.
fn proxy(redis: &Redis, edit: impl Fn(&mut Vec<String>) + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://:{PASSWORD}@{}", listener.local_addr().unwrap());
    let port = redis.port;
    let edit = Arc::new(edit);
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let mut requests = BufReader::new(client.try_clone().unwrap());
            let mut replies = server.try_clone().unwrap();
            let edit = Arc::clone(&edit);
            thread::spawn(move || std::io::copy(&mut replies, &mut client));
            thread::spawn(move || {
                while let Some(mut words) = read_command(&mut requests) {
                    edit(&mut words);
                    let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
                    let request = format!("*{}\r\n{}", words.len(), bulks.collect::<String>());
                    server.write_all(request.as_bytes()).unwrap();
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    url
}

fn read_command(input: &mut BufReader<TcpStream>) -> Option<Vec<String>> {
    fn length(input: &mut impl BufRead) -> Option<usize> {
        input.lines().next()?.ok()?[1..].parse().ok()
    }
    let words = (0..length(input)?).map(|_| {
        let mut word = vec![0; length(input)? + 2];
        input.read_exact(&mut word).ok()?;
        String::from_utf8(word[..word.len() - 2].to_vec()).ok()
    });
    words.collect()
}

#[test]
fn out_of_sync_replica_is_rejected() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut master = Redis::start(ports.of(1).resp, &["--repl-diskless-sync-delay", "0"]);
    master.run("SET a 1");
    let mut replica = Redis::start(ports.of(2).resp, &["--masterauth", PASSWORD]);
    let assert_refused = |url: &str| {
        let (code, text) = kvorum(&cluster, &["import", url], "");
        assert!(code == 1 && text.contains("is a replica that is not in sync"), "{text}");
    };
    replica.run(&format!("REPLICAOF 127.0.0.1 {}", ports.of(3).resp));
    assert_refused(&replica.url);

    let await_link = |resp: &mut Resp, status: &str| {
        until(status, || {
            let info = resp.say(&["INFO"]);
            String::from_utf8_lossy(info.value()?).contains(status).then_some(())
        });
    };
    replica.run(&format!("REPLICAOF 127.0.0.1 {}", master.port));
    await_link(&mut replica.resp, "master_link_status:up");
    let imported = kvorum(&cluster, &["import", &replica.url], "");
    assert_eq!(imported, (0, "imported 1 key, skipped 0\n".into()));
    drop(master);
    await_link(&mut replica.resp, "master_link_status:down");
    assert_refused(&replica.url);
}

#[test]
fn databases_are_found_although_info_lists_none() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.run("SET a 1\nSELECT 15\nSET b 2");
    let url = proxy(&redis, |words| {
        if words == &["INFO"] {
            words.push("server".to_owned());
        }
    });
    assert_eq!(kvorum(&cluster, &["import", &url], ""), (0, "imported 2 keys, skipped 0\n".into()));
    assert_eq!(export(&cluster, "db15"), [r#"{"key":"b","type":"string","value":"2"}"#]);

    redis.run("ACL SETUSER default -select");
    let (code, text) = kvorum(&cluster, &["import", &url], "");
    assert!(code == 2 && text.contains("end the URL with /NUMBER"), "{text}");
}

#[test]
fn every_command_is_repeated_after_busy() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.run("SET a 1\nHSET h f v\nXADD s 1-1 f v");
    let seen = std::sync::Mutex::new(std::collections::BTreeSet::new());
    let url = proxy(&redis, move |words| {
        if words[0] != "AUTH" && seen.lock().unwrap().insert(words.clone()) {
            let busy = "return redis.error_reply('BUSY Redis is busy running a script.')";
            *words = ["EVAL", busy, "0"].map(str::to_owned).to_vec();
        }
    });
    assert_eq!(kvorum(&cluster, &["import", &url], ""), (0, "imported 3 keys, skipped 0\n".into()));
    for key in ["a", "h", "s"] {
        assert_eq!(contents(&mut cluster.node(1).resp(), key), contents(&mut redis.resp, key));
    }
}

#[test]
#[ignore = "slow"]
fn tls_cluster_addresses_verified_against_url_host() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let block = PortBlock::take();
    let ports = block.of(1);
    let directory = cluster.scratch().join("certs");
    let directory = directory.to_str().unwrap();
    for words in [&["init"][..], &["issue", "--node", "redis", "--host", "localhost"]] {
        assert!(exec("cert", &[words, &["--dir", directory]].concat()).status.success());
    }
    let options = format!(
        "--cluster-enabled yes --cluster-port {} --cluster-announce-ip 127.0.0.1 --tls-cluster yes \
         --tls-port {} --tls-auth-clients no --tls-ca-cert-file {directory}/ca.crt \
         --tls-cert-file {directory}/redis.crt --tls-key-file {directory}/redis.key",
        ports.peer, ports.grpc
    );
    let mut redis = Redis::start(ports.resp, &options.split(' ').collect::<Vec<_>>());
    redis.run("CLUSTER ADDSLOTSRANGE 0 16383");
    until("the master serves", || say(&mut redis.resp, "SET a 1").is_ok().then_some(()));
    let import = |host: &str| {
        let url = format!("rediss://:{PASSWORD}@{host}:{}", ports.grpc);
        kvorum(&cluster, &["import", &url, "--source-tls-ca", &format!("{directory}/ca.crt")], "")
    };
    assert_eq!(import("localhost"), (0, "imported 1 key, skipped 0\n".into()));
    let (code, text) = import("127.0.0.1");
    assert!(code == 3 && text.contains("not valid for name"), "{text}");
}
