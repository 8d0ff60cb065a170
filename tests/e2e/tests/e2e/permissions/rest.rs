//! The rows of the HTTP routes.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use kvorum_e2e::http;

use super::{
    ADMIN, ANY_USER, COUNT, Caller, DELETE, EVERYTHING, Got, METRICS, MODIFY, OPEN, Protocol, READ,
    Rows, SCAN, SCAN_VALUES, Server, TRANSACTION, VERSION, WRITE, as_root, assert_complete,
    authorization,
};

/// A method, a path and perhaps a body.
#[rustfmt::skip]
const TABLE: &[Rows] = &[
    (OPEN, &["GET /healthz", "GET /livez", "GET /readyz", "GET /ui/", "GET /ui => 404", "GET / => 404"]),
    (ANY_USER, &[
        "GET /openapi.json", "GET /v1/whoami", "POST /v1/logout", "GET /v1/nodes", "GET /v1/layout", "GET /v1/route?key=@s",
        "GET /v1/problems", "GET /v1/history", "GET /v1/keyspaces",
        "GET /v1/cluster/rebalance", "GET /v1/cluster/nodes/1/can-stop",
        "GET /membership", "GET /nodes", "GET /mapping?key=@s", "GET /api/cluster/nodes",
        "GET /api/cluster/health", r#"POST /heartbeat {"node_id":"node-1"}"#,
        r#"POST /gossip {"node_id":"node-1","addr":"node-1","heartbeat":1}"#,
        "GET /v1/keyspaces/db3/keys/@s => NOKEYSPACE",
        r#"PUT /v1/keyspaces/db3/keys/@s {"value":"1"} => NOKEYSPACE"#,
    ]),
    (READ, &[
        r#"POST /v1/keyspaces/default/command {"command":["HGETALL","@h"]}"#,
        "GET /v1/keyspaces/default/keys/@s", "GET /v1/keyspaces/default/keys/@s/replicas",
        "GET /v1/keyspaces/default/collections/@h", "GET /v1/keyspaces/default/watch?key=@s",
        "GET /v1/subscribe?channel=@c", "GET /v1/subscribe?pattern=@*", "GET /v1/subscribe?shard_channel=@c",
        r#"POST /v1/keyspaces/default/command {"command":["PUBSUB","NUMSUB","@c"]}"#,
        "GET /api/kv/@s", "GET /kv/@s", "GET /get?key=@s",
        r#"POST /v1/keyspaces/default/batch {"operations":[{"op":"get","key":"@s"}]}"#,
        r#"POST /v1/keyspaces/default/txn {"then":[{"op":"get","key":"@s"}]}"#,
    ]),
    (COUNT, &["GET /v1/keyspaces/default"]),
    (SCAN, &["GET /v1/keyspaces/default/keys?prefix=@", "GET /v1/keyspaces/default/keys?match=@*"]),
    (SCAN_VALUES, &[
        "GET /v1/keyspaces/default/keys?prefix=@&values=true", "GET /v1/keyspaces/default/watch?prefix=@",
    ]),
    (WRITE, &[
        r#"POST /v1/keyspaces/default/command {"command":["PUBLISH","@c","1"]}"#,
        r#"POST /v1/keyspaces/default/command {"command":["SET","@s","1"]}"#,
        r#"PUT /v1/keyspaces/default/keys/@s {"value":"1"}"#,
        r#"POST /v1/keyspaces/default/batch {"operations":[{"op":"put","key":"@s","value":"1"}]}"#,
        r#"PUT /api/kv/@s {"value":"1"}"#, r#"POST /api/kv/@s {"value":"1"}"#,
        r#"POST /put {"key":"@s","value":"1"}"#,
    ]),
    (MODIFY, &[
        r#"POST /v1/keyspaces/default/command {"command":["INCR","@s"]}"#,
        r#"PUT /kv/@s {"value":"1"}"#,
        r#"POST /v1/keyspaces/default/txn {"then":[{"op":"increment","key":"@s"}]}"#,
    ]),
    (DELETE, &["DELETE /v1/keyspaces/default/keys/@s"]),
    (TRANSACTION, &[
        r#"POST /v1/keyspaces/default/txn {"then":[{"op":"increment","key":"@s"},{"op":"increment","key":"@new"}]}"#,
    ]),
    (METRICS, &[
        "GET /metrics", "GET /v1/repair", "GET /api/anti-entropy/events", "GET /api/metrics/summary",
        "GET /api/nodes/resources", "GET /api/cluster/pod-lifecycle",
    ]),
    (ADMIN, &[
        "GET /v1/activity", "GET /v1/log", "GET /v1/cluster/activity", "GET /v1/cluster/log", "POST /v1/repair",
        "GET /v1/repair/quarantine", "DELETE /v1/repair/quarantine?all=true",
        "GET /v1/repair/quarantine/VERSION => 404", "DELETE /v1/repair/quarantine/VERSION => 404",
        "POST /v1/repair/quarantine/VERSION/restore => 404",
        "GET /v1/encryption", "POST /v1/encryption/rotate => encrypt", "POST /v1/encryption/rewrap => encrypt",
        r#"POST /v1/keyspaces {"name":"new"}"#, r#"PATCH /v1/keyspaces/new {"database":3}"#,
        r#"POST /v1/keyspaces/new/split {"partitions":2}"#, "DELETE /v1/keyspaces/new",
        "POST /v1/cluster/rebalance", "POST /v1/rebalance", r#"POST /rebalance {"node":"node-1"}"#,
        "POST /v1/cluster/upgrade", "POST /v1/cluster/recover?dry_run=true",
        "POST /v1/cluster/nodes/1/drain => INVALID", "POST /v1/cluster/nodes/1/undrain",
        "POST /v1/cluster/nodes/1/remove => INVALID", "POST /v1/cluster/nodes/1/replace => INVALID",
    ]),
    (EVERYTHING, &[
        "GET /v1/users", r#"PUT /v1/users/eve {"roles":["admin"]}"#,
        r#"PUT /v1/users/spare/password {"password":"another password"}"#,
        r#"PUT /v1/users/spare/password {"password":"a third","keep_old":true}"#,
        "DELETE /v1/users/spare/old-password",
        "PUT /v1/users/spare/disabled", "DELETE /v1/users/spare/disabled",
        r#"POST /v1/revocations {"token":"none"} => INVALID"#,
        r#"PUT /v1/users/spare/roles {"roles":["admin"]}"#, r#"POST /v1/users/spare/tokens {"ttl_s":60}"#,
        r#"PUT /v1/roles/new {"grants":[]}"#,
        r#"POST /v1/roles/new/grants {"keyspaces":"*","prefix":"a","verbs":["read"]}"#,
        "PUT /v1/users/spare/roles/new", "DELETE /v1/users/spare/roles/new",
        "DELETE /v1/roles/new/grants?keyspaces=*&prefix=a", "DELETE /v1/roles/new",
        "DELETE /v1/users/spare/tokens", "DELETE /v1/tokens/leaked", "DELETE /v1/users/spare",
    ]),
];

struct Rest(u16);

impl Protocol for Rest {
    fn send(&self, caller: Caller, request: &str) -> Got {
        let request = request.replace('@', caller.prefix).replace("VERSION", VERSION);
        let mut parts = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(caller.user.map(|user| ("authorization", authorization(user))));
        let is_stream = path.contains("/watch") || path.starts_with("/v1/subscribe");
        if is_stream && opens_stream(self.0, path, &headers) {
            return Got::Done;
        }
        let response = http::request(self.0, method, path, &headers, body.as_bytes()).unwrap();
        match response.status {
            401 => Got::NoLogin,
            403 => Got::Denied(response.text()),
            // A batch reports a denial as the result of an operation.
            200 if path.ends_with("/batch") && response.text().contains("NOPERM") => {
                Got::Denied(response.text())
            }
            ..=399 => Got::Done,
            status => Got::Failed(format!("{status} {}", response.text())),
        }
    }
}

/// Whether a request is answered with 200, without waiting for the end of the body.
fn opens_stream(port: u16, path: &str, headers: &[(&str, &str)]) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(kvorum_e2e::PATIENCE)).unwrap();
    let headers: String =
        headers.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]).collect();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n").unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap().starts_with("HTTP/1.1 200")
}

#[test]
#[ignore = "slow"]
fn every_route_denied_without_permission_or_effect() {
    let server = Server::start();
    // The call that registers a route also adds it to this document.
    let document = as_root(server.node(), "GET", "/openapi.json", "").json();
    let mut routes = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys();
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    assert_complete(routes, TABLE, |route, request| {
        let (method, rest) = request.split_once(' ').unwrap();
        let request = format!("{method} {}", rest.split([' ', '?']).next().unwrap());
        let mut segments = route.split('/').zip(request.split('/'));
        route.matches('/').count() == request.matches('/').count()
            && segments.all(|(template, given)| template == given || template.starts_with('{'))
    });
    server.check(&Rest(server.node().ports().http), TABLE);
}

#[test]
#[ignore = "slow"]
fn operator_destroys_nothing() {
    let server = Server::start();
    let destructive = [
        "DELETE /v1/keyspaces/new",
        "DELETE /v1/keyspaces/new?accept_data_loss=true",
        r#"PATCH /v1/keyspaces/default {"max_size":1,"eviction":"allkeys-lru"}"#,
        r#"POST /v1/keyspaces {"name":"cache","eviction":"allkeys-lru"}"#,
        r#"POST /v1/cluster/recover {"accept_data_loss":true}"#,
        "DELETE /v1/repair/quarantine?all=true",
    ];
    server.check_operator(&Rest(server.node().ports().http), TABLE, &destructive);
}
