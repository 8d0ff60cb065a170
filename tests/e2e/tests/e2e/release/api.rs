//! Every public name of the releases, as listed in `fixtures/RELEASE/api`, still exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, PATIENCE, Plan, http, run_with, within};
use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

/// Stops compiling if the Rust client loses a name, changes a type, or adds a field or variant.
#[allow(unused, clippy::all, clippy::pedantic, reason = "it is only type-checked")]
mod rust_client {
    mod b5e232b {
        include!("../../../fixtures/b5e232b/api/rust-client.txt");
    }
    mod a4e0787 {
        include!("../../../fixtures/a4e0787/api/rust-client.txt");
    }
}

const RELEASES: [&str; 2] = ["b5e232b", "a4e0787"];

type Names = BTreeSet<String>;

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn released(list: &str) -> Names {
    let mut names = Names::new();
    for release in RELEASES {
        let text = fs::read_to_string(path(&format!("fixtures/{release}/api/{list}"))).unwrap();
        assert!(!text.is_empty(), "{list} of {release} is empty");
        names.extend(text.lines().map(str::to_owned));
    }
    names
}

/// With `KVORUM_RECORD_API=DIRECTORY`, also writes the current list there, for the next release.
fn assert_kept(list: &str, current: &Names) {
    if let Some(directory) = std::env::var_os("KVORUM_RECORD_API") {
        let text: String = current.iter().flat_map(|name| [name, "\n"]).collect();
        fs::write(Path::new(&directory).join(list), text).unwrap();
    }
    let missing = &released(list) - current;
    assert!(missing.is_empty(), "released in {list}, but gone: {missing:#?}");
}

#[test]
fn commands_keep_their_flags_choices_and_environment_variables() {
    let mut names = Names::new();
    add_command(&[], &mut names);
    assert_kept("commands.txt", &names);
}

fn add_command(words: &[&str], names: &mut Names) {
    let (code, help) = run_with(&[words, &["-h"]].concat(), &[], "");
    assert_eq!(code, 0, "{help}");
    let command = [&["kvorum"], words].concat().join(" ");
    let mut add = |name: &str| names.insert(format!("{command} {name}"));
    // Descriptions and their continuation lines are indented further than the flags.
    for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"))
    {
        for flag in line.split_whitespace().take_while(|word| word.starts_with('-')) {
            add(flag.split([',', '[']).next().unwrap());
        }
    }
    let unwrapped = help.split_whitespace().collect::<Vec<_>>().join(" ");
    for (opening, kind) in [("[env: ", "env"), ("[possible values: ", "choice")] {
        for rest in unwrapped.split(opening).skip(1) {
            for name in rest.split([']', '=']).next().unwrap().split(", ") {
                add(&format!("{kind} {name}"));
            }
        }
    }
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    for line in section.map_while(|line| line.strip_prefix("  ")) {
        match line.split(' ').next().unwrap() {
            "" | "help" => {}
            name => add_command(&[words, &[name]].concat(), names),
        }
    }
}

#[test]
fn settings_keep_their_names() {
    let (code, report) = run_with(&["config", "check"], &[], "");
    assert_eq!(code, 0, "{report}");
    let lines = report.lines().filter(|line| !line.starts_with(' '));
    let names = lines.filter_map(|line| Some(line.split_once(" = ")?.0.to_owned()));
    assert_kept("settings.txt", &names.collect());
}

#[test]
fn routes_keep_their_methods_and_parameters() {
    let cluster = Plan::nodes(1).start();
    let get = |path| http::get(cluster.node(1).ports().http, path).unwrap();
    let pages = ["/", "/ui", "/ui/"].into_iter().filter(|page| get(*page).status < 400);
    let mut names: Names = pages.map(|page| format!("{page} get")).collect();
    // The call that registers a route also adds it to this document.
    for (path, methods) in get("/openapi.json").json()["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            names.insert(format!("{path} {method}"));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let [place, name] = ["in", "name"].map(|key| parameter[key].as_str().unwrap());
                names.insert(format!("{path} {method} {place} {name}"));
            }
        }
    }
    assert_kept("routes.txt", &names);
}

#[test]
fn protos_keep_their_methods_fields_numbers_and_types() {
    let cluster = Plan::nodes(1).start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut names = Names::new();
    let own = ["kv", "admin", "cluster", "backup"].map(|name| format!("kvorum/v1/{name}.proto"));
    for name in own.iter().map(String::as_str).chain(["kv/kv.proto"]) {
        let file = runtime.block_on(reflect(cluster.node(1).ports().grpc, name));
        add_types(file.package(), &file.message_type, &file.enum_type, &mut names);
        for service in &file.service {
            for method in &service.method {
                let stream = |streams| if streams { "stream " } else { "" };
                let input = [stream(method.client_streaming()), method.input_type()].concat();
                let output = [stream(method.server_streaming()), method.output_type()].concat();
                let name = [file.package(), service.name(), method.name()].join(".");
                names.insert(format!("rpc {name}({input}) {output}"));
            }
        }
    }
    assert_kept("proto.txt", &names);
}

async fn reflect(port: u16, file: &str) -> FileDescriptorProto {
    let endpoint = tonic::transport::Endpoint::new(format!("http://127.0.0.1:{port}")).unwrap();
    let mut client = ServerReflectionClient::new(endpoint.connect().await.unwrap());
    let message_request = Some(MessageRequest::FileByFilename(file.to_owned()));
    let request = ServerReflectionRequest { host: String::new(), message_request };
    let requests = tonic::codegen::tokio_stream::once(request);
    let mut responses = client.server_reflection_info(requests).await.unwrap().into_inner();
    match responses.message().await.unwrap().unwrap().message_response {
        Some(MessageResponse::FileDescriptorResponse(files)) => {
            FileDescriptorProto::decode(&files.file_descriptor_proto[0][..]).unwrap()
        }
        other => panic!("{file}: {other:?}"),
    }
}

fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    names: &mut Names,
) {
    for kind in enums {
        for value in &kind.value {
            names.insert(format!("{scope}.{}.{} = {}", kind.name(), value.name(), value.number()));
        }
    }
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        for field in &message.field {
            let kind = field.type_name.clone().unwrap_or_else(|| format!("{:?}", field.r#type()));
            let label = match field.oneof_index {
                Some(index) => format!("oneof {}", message.oneof_decl[index as usize].name()),
                None => format!("{:?}", field.label()),
            };
            names.insert(format!("{scope}.{} = {} {label} {kind}", field.name(), field.number()));
        }
        add_types(&scope, &message.nested_type, &message.enum_type, names);
    }
}

#[test]
fn metrics_keep_their_names_and_labels() {
    let cluster = Cluster::start();
    let node = cluster.node(1);
    node.rpc().status().unwrap();
    assert!(node.resp().say(&["GET"]).error().is_some());
    let wanted = released("metrics.txt");
    let began = std::time::Instant::now();
    // Some gauges appear only after the node's first periodic report.
    let names = within(2 * PATIENCE, "a scrape", || {
        let text = http::get(node.ports().http, "/metrics").ok()?.text();
        let names: Names = text.lines().filter_map(series).collect();
        (wanted.is_subset(&names) || began.elapsed() > PATIENCE).then_some(names)
    });
    assert_kept("metrics.txt", &names);
}

/// The name of a sample, followed by the sorted names of its labels.
fn series(line: &str) -> Option<String> {
    let (name, rest) = line.split_once(['{', ' ']).filter(|(name, _)| *name != "#")?;
    let labels = rest.split("\",").filter_map(|pair| Some(pair.split_once('=')?.0));
    let labels: BTreeSet<&str> = labels.collect();
    Some([name].into_iter().chain(labels).collect::<Vec<_>>().join(" "))
}

#[test]
fn redis_commands_are_still_served() {
    let cluster = Plan::nodes(1).start();
    let Answer::Array(commands) = cluster.node(1).resp().say(&["COMMAND", "LIST"]) else {
        panic!("COMMAND LIST returns an array");
    };
    let names =
        commands.iter().map(|name| String::from_utf8_lossy(name.value().unwrap()).into()).collect();
    assert_kept("redis-commands.txt", &names);
    let old = released("redis-commands.txt");
    let mut resp = cluster.node(1).resp();
    for name in &names {
        let Answer::Array(docs) = resp.say(&["COMMAND", "DOCS", name]) else { panic!("{name}") };
        let [_, Answer::Array(fields)] = &docs[..] else { panic!("{name}: {docs:?}") };
        assert_eq!(fields[3].value().unwrap() == b"0.1.0", old.contains(name), "since of {name}");
    }
}

/// Most error codes need a fault to appear, and some metrics and variables need a feature. The tests
/// of those check the behaviour; this one catches a rename that changes code and tests together.
#[test]
fn error_codes_and_feature_names_remain_in_source() {
    for line in released("error-codes.txt").union(&released("feature-names.txt")) {
        let (package, literal) = line.split_once(' ').unwrap();
        // `server` stands for the front ends, which were one crate in b5e232b.
        let crates = if package == "server" {
            vec!["server", "resp", "commands", "config", "auth"]
        } else {
            vec![package]
        };
        let mut sources = crates.iter().map(|name| path(&format!("../../crates/{name}/src")));
        assert!(
            sources.any(|source| product_code_contains(&source, literal)),
            "crates/{package} lost {literal}"
        );
    }
}

fn product_code_contains(path: &Path, literal: &str) -> bool {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return false;
    }
    if let Ok(mut entries) = fs::read_dir(path) {
        return entries.any(|entry| product_code_contains(&entry.unwrap().path(), literal));
    }
    let text = fs::read_to_string(path).unwrap();
    text.split("\nmod tests {").next().unwrap().contains(literal)
}
