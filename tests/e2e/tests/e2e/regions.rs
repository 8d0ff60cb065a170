//! Regions on one machine: local levels on every protocol, placement, and `kvorum dev --regions`.

use kvorum_client::{Consistency, Executed, Locality, Options};
use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Dev, DevNode, Node, Plan, Rpc, http, run_with, until};
use serde_json::{Value, json};

/// The region of each node of [`cluster`].
const REGIONS: [&str; 5] = ["eu", "eu", "us", "us", "ap"];
const PROTOCOLS: [Protocol; 4] = [Protocol::Resp, Protocol::Grpc, Protocol::Rest, Protocol::Cli];

/// A keyspace's name and Redis database.
type Keyspace = (&'static str, u8);
const STRONG: Keyspace = ("default", 0);
const LOCAL: Keyspace = ("local", 1);

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Resp,
    Grpc,
    Rest,
    Cli,
}

/// A failed request.
#[derive(Debug)]
struct Failure {
    text: String,
    /// The error says that nothing was executed.
    refused: bool,
}

/// Where and how requests are sent. Each protocol has its own key.
struct Call<'a>(Protocol, &'a Node, Keyspace, &'a str);

impl Call<'_> {
    fn put(&self, value: &str) -> Result<(), Failure> {
        self.send(Some(value)).map(drop)
    }

    fn get(&self) -> Result<String, Failure> {
        self.send(None)
    }

    fn send(&self, value: Option<&str>) -> Result<String, Failure> {
        let key = format!("{:?}", self.0);
        match self.0 {
            Protocol::Resp => self.resp(&key, value),
            Protocol::Grpc => self.grpc(&key, value),
            Protocol::Rest => self.rest(&key, value),
            Protocol::Cli => self.cli(&key, value),
        }
    }

    fn resp(&self, key: &str, value: Option<&str>) -> Result<String, Failure> {
        let Call(_, node, (_, database), level) = *self;
        let mut client = node.resp();
        client.select(database).unwrap();
        let answer = client.say(&["KV.CONSISTENCY", "READ", level, "WRITE", level]);
        assert!(answer.is_ok(), "{answer:?}");
        let answer = match value {
            Some(value) => client.say(&["SET", key, value]),
            None => client.say(&["GET", key]),
        };
        match answer.error() {
            Some(text) => Err(Failure { text: text.to_owned(), refused: answer.is_not_executed() }),
            None if answer.is_ok() => Ok(String::new()),
            None => Ok(text(answer.value().unwrap_or_default())),
        }
    }

    fn grpc(&self, key: &str, value: Option<&str>) -> Result<String, Failure> {
        let Call(_, node, (keyspace, _), level) = *self;
        let mut options = Options::new([node.endpoint()]);
        (options.keyspace, options.retries_per_ten) = (keyspace.to_owned(), 0);
        options.consistency =
            Some(if level.ends_with("one") { Consistency::One } else { Consistency::Quorum });
        let locality = if level.starts_with("local") { Locality::Region } else { Locality::Global };
        let client = Rpc::of(options).with_locality(locality);
        let result = match value {
            Some(value) => client.put(key, value).map(|_| None),
            None => client.get(key),
        };
        result.map(|found| found.map(|found| text(&found.value)).unwrap_or_default()).map_err(
            |error| Failure { text: error.to_string(), refused: error.executed() == Executed::No },
        )
    }

    fn rest(&self, key: &str, value: Option<&str>) -> Result<String, Failure> {
        let Call(_, node, (keyspace, _), level) = *self;
        let path = format!("/v1/keyspaces/{keyspace}/keys/{key}");
        let (method, body) = value.map_or(("GET", ""), |value| ("PUT", value));
        let headers =
            [("X-Kvorum-Consistency", level), ("Content-Type", "application/octet-stream")];
        let answer =
            http::request(node.ports().http, method, &path, &headers, body.as_bytes()).unwrap();
        let body = answer.json();
        match answer.status {
            200 | 404 => Ok(body["value"].as_str().unwrap_or_default().to_owned()),
            _ => Err(Failure { text: answer.text(), refused: body["executed"] == "no" }),
        }
    }

    fn cli(&self, key: &str, value: Option<&str>) -> Result<String, Failure> {
        let Call(_, node, (keyspace, _), level) = *self;
        let endpoint = node.endpoint();
        let mut words = value.map_or_else(|| vec!["get", key], |value| vec!["put", key, value]);
        words.extend(["--keyspace", keyspace, "--consistency", level, "--endpoint", &endpoint]);
        match run_with(&words, &[], "") {
            (0, said) => Ok(said.trim_end().to_owned()),
            (_, text) => Err(Failure { refused: !text.contains("unknown"), text }),
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn cluster() -> Cluster {
    let mut cluster = Plan::nodes(5).with("default_partitions", "4").prepare();
    for (node, region) in cluster.nodes_mut().iter_mut().zip(REGIONS) {
        node.set("region", region);
    }
    cluster.start_all();
    cluster
}

/// Runs an administrative command through node 1, and waits for its moves.
pub fn administer(cluster: &Cluster, line: &str) {
    for line in [line, "cluster wait"] {
        cluster.cli(1, &line.split(' ').chain(["--timeout=2m"]).collect::<Vec<_>>());
    }
}

/// The partitions of a keyspace, as the node with this HTTP port sees them.
pub fn partitions(port: u16, keyspace: &str) -> Vec<Value> {
    let layout = http::get(port, &format!("/v1/layout?keyspace={keyspace}")).unwrap().json();
    let partitions = layout["partitions"].as_array().unwrap_or_else(|| panic!("{layout}"));
    assert!(!partitions.is_empty());
    partitions.clone()
}

/// Waits until the node with this HTTP port sees all partitions of a keyspace led by these nodes.
pub fn await_leaders(port: u16, keyspace: &str, among: &[u32]) {
    until(&format!("{keyspace} is led by nodes among {among:?}"), || {
        let is_among = |one: &Value| among.iter().any(|id| one["leader"] == *id);
        partitions(port, keyspace).iter().all(is_among).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn local_levels_count_one_region_on_every_protocol() {
    let mut cluster = cluster();
    administer(
        &cluster,
        "keyspace create local --mode eventual --db 1 --partitions 4 --regions eu=2,us=2",
    );
    for protocol in PROTOCOLS {
        for level in ["local_one", "local_quorum"] {
            // Node 5 is in a region without replicas.
            for (node, keyspace, reason) in [(1, STRONG, "strong keyspace"), (5, LOCAL, "region")] {
                let call = Call(protocol, cluster.node(node), keyspace, level);
                for failure in [call.put("refused").unwrap_err(), call.get().unwrap_err()] {
                    let Failure { text, refused } = failure;
                    assert!(refused && text.contains(reason), "{protocol:?} {level}: {text}");
                }
            }
        }
        let far = Call(protocol, cluster.node(5), LOCAL, "quorum");
        far.put("everywhere").unwrap();
        assert_eq!(far.get().unwrap(), "everywhere");
    }

    cluster.node_mut(4).kill();
    for protocol in PROTOCOLS {
        let call = |level| Call(protocol, cluster.node(3), LOCAL, level);
        call("local_one").put("one").unwrap();
        assert_eq!(call("local_one").get().unwrap(), "one");
        assert!(call("local_quorum").get().is_err(), "{protocol:?}: us has one of two replicas");
        assert!(call("local_quorum").put("one").is_err(), "{protocol:?}");
    }

    cluster.node_mut(3).kill();
    for protocol in PROTOCOLS {
        let call = |node, level| Call(protocol, cluster.node(node), LOCAL, level);
        call(1, "local_quorum").put("two").unwrap();
        assert_eq!(call(2, "local_quorum").get().unwrap(), "two");
        assert_eq!(call(2, "local_one").get().unwrap(), "two");
        assert!(call(1, "quorum").get().is_err(), "{protocol:?}: two of four replicas are down");
    }

    // A flush finds its keys at the level at which it deletes them.
    let mut resp = cluster.node(1).resp();
    for line in ["SELECT 1", "KV.CONSISTENCY WRITE LOCAL_QUORUM", "FLUSHDB"] {
        assert!(resp.say(&line.split(' ').collect::<Vec<_>>()).is_ok(), "{line}");
    }
    assert!(resp.say(&["KV.CONSISTENCY", "READ", "LOCAL_QUORUM"]).is_ok());
    assert_eq!(resp.say(&["DBSIZE"]), kvorum_e2e::resp::Answer::Integer(0));
}

#[test]
fn replicas_and_leaders_follow_keyspace_regions() {
    let cluster = cluster();
    let port = cluster.node(1).ports().http;
    let assert_placed = |keyspace, expected: &[&str]| {
        for partition in partitions(port, keyspace) {
            let replicas = partition["replicas"].as_array().unwrap().iter();
            let mut regions: Vec<&str> =
                replicas.map(|id| REGIONS[id.as_u64().unwrap() as usize - 1]).collect();
            regions.sort_unstable();
            assert_eq!(regions, expected, "{keyspace}: {partition}");
        }
    };
    administer(
        &cluster,
        "keyspace create orders --partitions 4 --regions eu=1,us=2 --leader-region us",
    );
    for (id, region) in (1..).zip(REGIONS) {
        assert_eq!(cluster.node(1).says_of(id)["region"], region);
    }
    assert_placed("default", &["ap", "eu", "us"]);
    assert_placed("orders", &["eu", "us", "us"]);
    await_leaders(port, "orders", &[3, 4]);
    cluster.cli(5, &["put", "k", "v", "--keyspace", "orders", "--timeout=30s"]);

    let change = json!({"regions": {"eu": 2, "ap": 1}, "leader_region": "ap"}).to_string();
    let answer =
        http::request(port, "PATCH", "/v1/keyspaces/orders", &[], change.as_bytes()).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    administer(&cluster, "cluster wait");
    assert_placed("orders", &["ap", "eu", "eu"]);
    await_leaders(port, "orders", &[5]);
    assert_eq!(
        cluster.cli(3, &["get", "k", "--keyspace", "orders", "--timeout=30s"]).trim_end(),
        "v"
    );

    let endpoint = cluster.node(1).endpoint();
    for (flags, culprit) in [
        ("--regions mars=1", "mars"),
        ("--regions ap=2", "ap"),
        ("--regions eu=2 --leader-region us", "us"),
    ] {
        let line = format!("keyspace create wrong {flags} --endpoint {endpoint}");
        let (code, said) = run_with(&line.split(' ').collect::<Vec<_>>(), &[], "");
        assert!(code != 0 && said.contains(culprit), "{flags}: {said}");
    }
    assert_eq!(http::get(port, "/v1/keyspaces/wrong").unwrap().status, 404);
}

#[test]
#[ignore = "slow"]
fn dev_regions_support_isolation_and_survive_restart() {
    let directory = tempfile::tempdir().unwrap();
    let flags = "--auto-ports --base-port-offset 12500 --showcase --console --data-dir";
    let flags: Vec<&str> = flags.split(' ').chain(directory.path().to_str()).collect();
    let mut dev = Dev::start(&[&flags[..], &["--regions", "3", "--nodes", "3"]].concat());
    let ready = dev.event("ready");
    assert_eq!(ready["regions"], json!({"eu": [1], "us": [2], "ap": [3]}));
    let nodes = [0, 1, 2].map(|index| DevNode::of(&ready["nodes"][index]));
    let writes = |node: DevNode, database| {
        let mut client = Resp::connect(node.resp).unwrap();
        client.select(database).unwrap();
        client.say(&["SET", "k", "v"]).is_ok()
    };
    let local = 2;
    let global = 3;
    await_leaders(nodes[1].http, "global", &[1]);
    dev.command("cut eu");
    dev.event("done");
    await_leaders(nodes[1].http, "global", &[2, 3]);
    until("the majority writes", || writes(nodes[1], global).then_some(()));
    assert!(!writes(nodes[0], global));
    assert!(nodes.iter().all(|node| writes(*node, local)));
    dev.command("heal");
    await_leaders(nodes[1].http, "global", &[1]);
    dev.command("add ap");
    dev.event("added");
    dev.end_input();
    assert_eq!(dev.wait().0.code(), Some(0));

    let (code, said) = run_with(&[&["dev", "--regions", "2"], &flags[..]].concat(), &[], "");
    assert!(code == 78 && said.contains("use --regions 3"), "{code}: {said}");
    let dev = Dev::start(&flags);
    let ready = dev.event("ready");
    assert_eq!(ready["regions"], json!({"eu": [1], "us": [2], "ap": [3, 4]}));
    let seen = http::get(DevNode::of(&ready["nodes"][0]).http, "/v1/nodes").unwrap().json();
    assert_eq!(
        [0, 1, 2, 3].map(|index| seen["nodes"][index]["region"].clone()),
        ["eu", "us", "ap", "ap"]
    );
}
