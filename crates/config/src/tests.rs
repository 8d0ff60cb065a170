//! Tests of the configuration.

use std::io::Write;

use super::*;

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn environment(variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::load(&Inputs { environment: pairs(variables), ..Inputs::default() })
}

fn file(text: &str) -> (tempfile::NamedTempFile, Inputs) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    let path = file.path().to_owned();
    (file, Inputs { file: Some(path), ..Inputs::default() })
}

fn shown(config: &Config, name: &str) -> String {
    let setting = settings().iter().find(|setting| setting.name == name).unwrap();
    (setting.show)(config)
}

#[test]
fn documented_defaults_match_effective_defaults() {
    let config = Config::defaults();
    for setting in settings() {
        let told = setting.default.replace("{node_num}", "1").replace("{http_port}", "8001");
        if !told.contains(' ') {
            assert_eq!((setting.show)(&config), told, "{}", setting.name);
        }
    }
    assert_eq!(shown(&config, "log_level"), "info");
    assert_eq!(shown(&config, "advertise_host"), "127.0.0.1");
}

#[test]
fn what_a_setting_shows_can_be_read_again() {
    let mut config = Config::defaults();
    for setting in settings() {
        let text = (setting.show)(&config);
        if !text.is_empty() {
            (setting.apply)(&mut config, &text).unwrap();
            assert_eq!((setting.show)(&config), text, "{}", setting.name);
        }
    }
}

#[test]
fn cors_wildcard_requires_auth_off() {
    for origin in ["http://localhost:5173", "https://shop.example", "*"] {
        let config = environment(&[("CORS_ALLOWED_ORIGIN", origin)]).unwrap();
        assert_eq!(shown(&config, "cors_origin"), origin);
    }
    for wrong in ["localhost", "http://", "http://a/b", "http://a,http://b", "http://*.a"] {
        assert!(environment(&[("KVORUM_CORS_ORIGIN", wrong)]).is_err(), "{wrong}");
    }
    let secret = "0123456789abcdef0123456789abcdef";
    let guarded = |origin| {
        let login = [("KVORUM_AUTH", "required"), ("KVORUM_JWT_SECRET", secret)];
        environment(&[&login[..], &[("KVORUM_CORS_ORIGIN", origin)]].concat())
    };
    assert!(guarded("https://shop.example").is_ok());
    assert!(guarded("*").unwrap_err().to_string().contains("cors_origin is *"));
}

#[test]
fn flags_win_over_environment_over_file_over_defaults() {
    let (_file, mut given) = file("grpc_port = 1\nhttp_port = 2\npeer_port = 3\n");
    given.environment = pairs(&[("GRPC_PORT", "11"), ("KVORUM_HTTP_PORT", "12")]);
    given.environment.extend(pairs(&[("GOSSIP_PORT", "13"), ("KVORUM_GRPC_PORT", "")]));
    given.flags = pairs(&[("grpc_port", "21")]);
    let config = Config::load(&given).unwrap();
    let ports = [config.grpc_port, config.http_port, config.peer_port, config.resp_port];
    assert_eq!(ports, [21, 12, 3, 6379]);
    let report = config.report();
    for line in [
        "grpc_port = 21\n    from: flag --grpc-port",
        "http_port = 12\n    from: environment KVORUM_HTTP_PORT",
        "resp_port = 6379\n    from: default",
        "peer_port = 3\n    from: file /",
    ] {
        assert!(report.contains(line), "{line}\n{report}");
    }
}

#[test]
fn the_names_of_the_reference_systems_are_understood() {
    let config = environment(&[
        ("NODE_NUM", "2"),
        ("GRPC_PORT", "50052"),
        ("GOSSIP_PORT", "8002"),
        ("PEERS", "localhost:50051,localhost:50053"),
        ("GOSSIP_PEERS", "localhost:8001,localhost:8003"),
        ("REPLICATION_FACTOR", "2"),
        ("TOTAL_NODES", "3"),
        ("SYNC_INTERVAL", "12.5"),
        ("GOSSIP_INTERVAL", "2"),
        ("DEBUG_LOG", "true"),
    ])
    .unwrap();
    let options = config.node_options();
    assert_eq!(options.id.get(), 2);
    assert_eq!(options.name, "node-2");
    assert_eq!(options.data_dir, PathBuf::from("data/node2"));
    assert_eq!(options.peers.len(), 2);
    assert_eq!(options.replication_factor, Some(2));
    assert_eq!(config.logging().0, tracing::Level::DEBUG);
    assert_eq!(config.http_address().port(), 8002);
    assert_eq!(options.gossip_interval, std::time::Duration::from_secs(2));
    assert_eq!(config.from_environment().count(), 10);
}

#[test]
fn join_defaults_to_the_grpc_port() {
    let seeds = Config::defaults().parse_seeds("a, b:7").unwrap();
    assert_eq!(seeds.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:50051", "b:7"]);
    assert!(Config::defaults().parse_seeds("50051").is_err());
}

#[test]
fn gossip_peers_are_fallback_for_peers() {
    let list = ("GOSSIP_PEERS", "a:8001,b:8001");
    let listed = |variables: &[(&str, &str)]| {
        let options = environment(variables).unwrap().node_options();
        options.peers.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(listed(&[list, ("TOTAL_NODES", "3")]), ["a:8001", "b:8001"]);
    assert_eq!(listed(&[list, ("PEERS", "c:50051")]), ["c:50051"]);
}

#[test]
fn invalid_value_error_names_source_and_range() {
    for (name, text, message) in [
        ("GRPC_PORT", "abc", "grpc_port = \"abc\" (environment GRPC_PORT): a port is a number"),
        ("KVORUM_HTTP_PORT", "0", "a port is a number from 1 to 65535"),
        ("NODE_NUM", "0", "a node's number lies between 1 and 1048575"),
        ("KVORUM_MAX_VALUE", "17MiB", "a size from 1 to 16MiB"),
        ("KVORUM_WAL_SYNC", "never", "expected one of auto, inline, thread"),
        ("PEERS", "nonsense", "neither host:port nor id=host:port"),
        ("KVORUM_DEFAULT_PARTITIONS", "0", "a power of two from 1 to 256"),
        ("KVORUM_DEFAULT_PARTITIONS", "12", "a power of two from 1 to 256"),
        ("KVORUM_DEFAULT_PARTITIONS", "512", "a power of two from 1 to 256"),
        ("REPLICATION_FACTOR", "10", "a number from 1 to 9"),
        ("SYNC_INTERVAL", "-1", "a number of seconds"),
        ("GOSSIP_INTERVAL", "0.05", "a number of seconds from 0.1 to 10"),
        ("KVORUM_BIND", "localhost:80", "an IP address"),
        ("DEBUG_LOG", "maybe", "true or false"),
        ("KVORUM_NAME", "a b", "a name has"),
    ] {
        let error = environment(&[(name, text)]).unwrap_err().to_string();
        assert!(error.contains(message) && error.contains(name), "{error}");
    }
}

#[test]
fn secret_loads_from_env_or_file_redacted() {
    let secret = "a secret of the cluster";
    let config = environment(&[("KVORUM_CLUSTER_SECRET", secret)]).unwrap();
    assert!(config.node_options().cluster_secret.is_some());
    let shown = format!("{config:?} {}", config.report());
    assert!(!shown.contains(secret) && shown.contains("cluster_secret = (set)"), "{shown}");
    assert!(config.from_environment().all(|(.., value)| value == "(set)"));

    let holder = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&holder, format!("{secret}\n")).unwrap();
    let path = holder.path().to_str().unwrap();
    let from_file = environment(&[("KVORUM_CLUSTER_SECRET_FILE", path)]).unwrap();
    assert_eq!(from_file.cluster_secret, config.cluster_secret);

    for (variables, message) in [
        (&[("KVORUM_CLUSTER_SECRET", "fifteen letters")][..], "at least 16 bytes"),
        (&[("KVORUM_CLUSTER_SECRET_FILE", "/nowhere/secret")], "cannot be read"),
        (
            &[("KVORUM_CLUSTER_SECRET", secret), ("KVORUM_CLUSTER_SECRET_FILE", path)],
            "cluster_secret is set as well",
        ),
    ] {
        let error = environment(variables).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
        assert!(!error.contains("fifteen letters") && !error.contains(secret), "{error}");
    }
}

#[test]
fn gossip_port_defaults_to_http_port() {
    let port = |variables| {
        let options = environment(variables).unwrap().node_options();
        assert_eq!(options.advertised.gossip_port, options.gossip_listen.port());
        options.gossip_listen.port()
    };
    assert_eq!(port(&[]), 8001);
    assert_eq!(port(&[("GOSSIP_PORT", "8002")]), 8002);
    assert_eq!(port(&[("GOSSIP_PORT", "8002"), ("KVORUM_GOSSIP_PORT", "9002")]), 9002);
}

#[test]
fn settings_that_do_not_go_together_are_refused() {
    for (variables, message) in [
        (&[("GRPC_PORT", "8001")][..], "grpc_port and http_port are both 8001"),
        (&[("KVORUM_LEGACY_JSON_PORT", "8001")], "http_port and legacy_json_port are both"),
        (&[("PEERS", "https://a:1")], "TLS is off"),
        (&[("KVORUM_BIND", "0.0.0.0")], "say insecure"),
        (&[("KVORUM_BIND", "0.0.0.0"), ("KVORUM_INSECURE", "1")], "set advertise_host"),
        (&[("TOTAL_NODES", "3")], "total_nodes is 3, but the list of peers names 0 nodes"),
        (&[("REPLICATION_FACTOR", "3"), ("PEERS", "a:1")], "at most 2 nodes"),
        (&[("KVORUM_MAX_VALUE", "16MiB"), ("KVORUM_SEGMENT_SIZE", "64MiB")], "a quarter"),
        (&[("KVORUM_RESP_CLUSTER_PORT", "6379")], "are both 6379"),
        (&[("KVORUM_MAX_DISK", "100MiB")], "eight segments, 512MiB"),
        (
            &[
                ("KVORUM_AUTH", "required"),
                ("KVORUM_JWT_SECRET", "0123456789abcdef0123456789abcdef"),
                ("PEERS", "a:1"),
            ],
            "could act as another node",
        ),
        (
            &[("KVORUM_JWT_KEYS", "https://user:password@host/keys")],
            "not contain a user or password",
        ),
    ] {
        let error = environment(variables).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn public_bind_requires_certificates_with_hint() {
    let refusal = |variables: &[(&str, &str)]| environment(variables).unwrap_err().to_string();
    let bind = ("KVORUM_BIND", "10.0.0.1");
    let text = refusal(&[bind]);
    assert!(text.contains("`kvorum cert init`") && text.contains("tls_cert"), "{text}");
    assert!(refusal(&[bind, ("PEERS", "a:1")]).contains("cluster_secret, which authenticates"));
    let cert = ("KVORUM_TLS_CERT", "/nowhere/a.crt");
    assert!(refusal(&[cert]).contains("belong together"));
    let others = [("KVORUM_TLS_KEY", "/nowhere/a.key"), ("KVORUM_TLS_CA", "/nowhere/ca.crt")];
    let whole = [cert, others[0], others[1]];
    let text = refusal(&[&whole[..], &[bind]].concat());
    assert!(text.contains("auth=required") && !text.contains("cert init"), "{text}");
    let users =
        [("KVORUM_AUTH", "required"), ("KVORUM_JWT_SECRET", "0123456789abcdef0123456789abcdef")];
    assert!(environment(&[&whole[..], &[bind], &users].concat()).is_ok());
    let unread = environment(&whole).unwrap().tls().unwrap_err().to_string();
    assert!(unread.contains("/nowhere/a.crt cannot be read"), "{unread}");
}

#[test]
fn a_container_advertises_its_host_name() {
    let config = environment(&[
        ("KVORUM_BIND", "0.0.0.0"),
        ("KVORUM_INSECURE", "true"),
        ("HOSTNAME", "kvorum-0"),
    ]);
    assert_eq!(config.unwrap().node_options().advertised.host, "kvorum-0");
}

#[test]
fn file_errors_name_line_or_setting() {
    for (text, message) in [
        ("grpc_port = 1\nhttp_port = \n", "line 2: "),
        ("\ngrpc_port =\u{a0}1\n", "no-break space"),
        ("name = \u{201c}a\u{201d}\n", "typographic quotes"),
        ("grpc_prt = 1\n", "there is no setting \"grpc_prt\" (file /"),
        ("[peers]\na = 1\n", "a string, a number, a boolean or a list of strings"),
        ("grpc_port = 70000\n", "a port is a number"),
    ] {
        let (_file, given) = file(text);
        let error = Config::load(&given).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
    let given = Inputs { file: Some("/nowhere/k.toml".into()), ..Inputs::default() };
    let error = Config::load(&given).unwrap_err().to_string();
    assert!(error.contains("/nowhere/k.toml cannot be read"), "{error}");
}

#[test]
fn peers_accept_toml_array() {
    let (_file, given) = file("peers = [\"1=a:1\", \"2=b:2\"]\n");
    assert_eq!(Config::load(&given).unwrap().peers.len(), 2);
}

#[test]
fn unknown_prefixed_variables_only_warn() {
    let config = environment(&[
        ("KVORUM_BINDS", "10.0.0.1"),
        ("KVORUM_CONFIG", ""),
        ("KVORUM_ENDPOINT", "10.0.0.1:50051"),
    ]);
    let config = match config {
        Ok(config) => config,
        Err(error) => panic!("{error}"),
    };
    assert_eq!(config.unknown_variables(), ["KVORUM_BINDS"]);
    assert!(config.report().contains("KVORUM_BINDS in the environment is not a setting"));
}

#[test]
fn the_documents_are_in_step_with_the_table() {
    let docs = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference"));
    for (name, made) in [("configuration.md", markdown()), ("kvorum.example.toml", example())] {
        let path = docs.join(name);
        if std::env::var_os("KVORUM_BLESS").is_some() {
            std::fs::write(&path, &made).unwrap();
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(written, made, "run the tests of kvorum-config once with KVORUM_BLESS=1");
    }
}

#[test]
fn uncommented_example_file_is_valid() {
    let live: String = example()
        .lines()
        .filter_map(|line| line.strip_prefix('#'))
        .filter(|line| !line.starts_with(' ') && !line.ends_with("\"\""))
        .map(|line| format!("{line}\n"))
        .collect();
    let (_file, given) = file(&live);
    let config = Config::load(&given).unwrap();
    assert_eq!(shown(&config, "max_value"), "1MiB");
}

#[test]
fn zero_weight_means_gateway_and_needs_peers() {
    assert!(!Config::defaults().node_options().gateway);
    let alone = environment(&[("KVORUM_WEIGHT", "0")]).unwrap_err().to_string();
    assert!(alone.contains("needs the nodes of its cluster"), "{alone}");
    let gateway = environment(&[("KVORUM_WEIGHT", "0"), ("PEERS", "a:1,b:2,c:3")]).unwrap();
    assert!(gateway.node_options().gateway && gateway.name() == "gateway");
    assert!(environment(&[("KVORUM_WEIGHT", "0"), ("KVORUM_JOIN", "a:1")]).unwrap().is_gateway());
    assert_eq!(environment(&[("KVORUM_WEIGHT", "2")]).unwrap().node_options().weight, 2);
}

#[test]
fn evict_after_under_ten_seconds_rejected_unless_zero() {
    for (text, seconds) in [("0", Some(0)), ("10s", Some(10)), ("1h", Some(3600)), ("9s", None)] {
        let config = environment(&[("KVORUM_EVICT_AFTER", text)]).ok();
        assert_eq!(config.map(|config| config.evict_after.as_secs()), seconds, "{text}");
    }
}

#[test]
fn only_nodes_beyond_the_initial_ones_join() {
    for (number, seeds) in [("2", 0), ("3", 1)] {
        let config =
            environment(&[("NODE_NUM", number), ("PEERS", "1=a:1,2=b:1"), ("KVORUM_JOIN", "a:1")]);
        assert_eq!(config.unwrap().node_options().join.len(), seeds);
    }
    let unnumbered = environment(&[("KVORUM_JOIN", "a:1"), ("REPLICATION_FACTOR", "3")]).unwrap();
    assert!(unnumbered.node_options().id_is_default);
    assert_ne!(unnumbered.data_dir(), Config::defaults().data_dir());
}

#[test]
fn values_are_read_as_people_write_them() {
    for (name, spellings, value) in [
        ("max_disk", &["512Mi", "512M", "512mb", "512 MiB", "0.5G", "536870912 B"][..], "512MiB"),
        ("max_disk", &["1.5GiB", "1.5Gi", "1.5 GB", "1572864k", "1610612736"], "1536MiB"),
        ("max_disk", &["0", "0b", "0GiB"], "0"),
        ("gc_lag", &["300", "300s", "5m", "5 min", "4m60s", "3e2", "+300", "300.s"], "300"),
        ("gc_lag", &["1h30m", "1h 30m", "1.5h"], "5400"),
        ("gossip_interval", &["500ms", "0.5", ".5s"], "0.5"),
        ("gossip_interval", &["100ms"], "0.1"),
        ("anti_entropy_interval", &["0", "0s", "0.0", "0ms"], "0"),
        ("bind", &["localhost", "LocalHost"], "127.0.0.1"),
        ("bind", &["[::1]", "::1"], "::1"),
        ("peers", &["http://a:1, b:2,", "a:1 b:2"], "a:1,b:2"),
    ] {
        for text in spellings {
            let given = Inputs { flags: pairs(&[(name, text)]), ..Inputs::default() };
            assert_eq!(shown(&Config::load(&given).unwrap(), name), value, "{text}");
        }
    }
}

#[test]
fn mistyped_limit_rejected_without_remedy() {
    for (name, typos) in [
        (
            "KVORUM_MAX_DISK",
            &["10GiBB", "10Gbb", "1,5GiB", "-1", "0.5", "0.0001k", "G", "99999999999T"][..],
        ),
        ("KVORUM_INDEX_LIMIT", &["lots"]),
        ("KVORUM_MAX_CONNECTIONS", &["1O0"]),
        ("KVORUM_GC_LAG", &["7dd", "0.5M", "nan", "31d"]),
    ] {
        for typo in typos {
            let refusal = kvorum_node::Refusal::from(environment(&[(name, typo)]).unwrap_err());
            assert!(refusal.reason.contains(typo) && refusal.remedy.is_none(), "{refusal:?}");
        }
    }
}

#[test]
fn kubernetes_service_variables_are_ignored_without_a_warning() {
    let config = environment(&[
        ("KVORUM_PORT", "tcp://10.0.0.1:80"),
        ("KVORUM_HTTP_PORT", "tcp://10.0.0.1:80"),
        ("KVORUM_GOSSIP_PORT", "udp://[fd00::1]:80"),
        ("GRPC_PORT", "tcp://10.0.0.1:80"),
        ("KVORUM_SERVICE_HOST", "10.0.0.1"),
        ("KVORUM_SERVICE_PORT_HTTP", "80"),
        ("KVORUM_PORT_80_TCP_PROTO", "tcp"),
        ("GOSSIP_PORT", "8002"),
        ("PEERS", "tcp://10.0.0.2:1"),
    ])
    .unwrap();
    assert_eq!((config.grpc_port, config.http_port, config.peers.len()), (50051, 8002, 1));
    assert_eq!(config.unknown_variables(), [""; 0]);
}

#[test]
fn bom_neither_alters_nor_invalidates_cluster_secret() {
    assert_eq!(
        parse::secret("\u{feff}sixteen letters!").unwrap(),
        parse::secret("sixteen letters!").unwrap()
    );
    let short = "\u{feff}fifteen letters";
    assert_eq!(parse::secret(short).ok(), Secret::new(short.into()));
}

#[test]
fn only_busy_default_port_moves_with_local_peer() {
    let holder = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = holder.local_addr().unwrap().port();
    let chosen = |peers, resp_port| {
        let variables =
            [("PEERS", peers), ("KVORUM_RESP_PORT", resp_port), ("KVORUM_PEER_PORT", "2")];
        let mut config = Config { resp_port: busy, ..environment(&variables).unwrap() };
        let locks = config.choose_ports();
        (config.resp_port, locks)
    };
    assert_eq!(chosen("db2:50052,localhost:50051", "").0, busy);
    assert_eq!(chosen("localhost:50052", "3").0, busy);
    let first = chosen("localhost:50052", "");
    let second = chosen("127.0.0.1:50052", "");
    assert!(first.0 > busy && second.0 > busy && first.0 != second.0, "{first:?} {second:?}");
}
