//! Tests of the HTTP front end with all its routes.

use axum::body::Body;
use axum::http::StatusCode;
use kvorum_api::http::testing::Page;
use kvorum_auth::Authenticator;
use kvorum_auth::testing::World;
use serde_json::{Value, json};

const KEY: &str = "/v1/keyspaces/default/keys/k";

pub fn page() -> Page {
    page_with_users(&Authenticator::open())
}

pub fn page_with_users(authenticator: &Authenticator) -> Page {
    Page::with("default", authenticator, super::routes)
}

#[tokio::test]
async fn the_cluster_is_described() {
    let page = page();
    let nodes = page.get("/v1/nodes").await.json();
    assert_eq!(nodes["nodes"][1]["grpc_port"], 50052);
    assert_eq!(nodes["nodes"][1]["build"], "1.2.2");
    let keyspaces = page.get("/v1/keyspaces").await.json();
    assert_eq!(keyspaces["keyspaces"][1]["name"], "eventual");
    let layout = page.get("/v1/layout?keyspace=eventual").await.json();
    assert_eq!(layout["partitions"].as_array().unwrap().len(), 64);
    let route = page.get("/v1/route?key=foo").await.json();
    assert_eq!((&route["slot"], &route["replicas"][0]["name"]), (&json!(12182), &json!("node-1")));
}

#[tokio::test]
async fn repair_status_reports_ages_and_honours_since() {
    let page = page();
    let repair = page.get("/v1/repair?since=500000").await.json();
    let peer = json!({
        "node": 2, "up": true, "partitions": 2, "compared": 1, "differing": 1,
        "last_compared_s": 0.1, "last_clean_s": 0.8, "sessions": 4, "failures": 1,
        "last_failure": "there is too much to do", "sent": 5, "received": 6, "bytes": 700,
    });
    let keyspace = json!({
        "name": "eventual", "floor_age_s": 3600.0, "digest": "00000000000000ab", "tombstones": 8,
        "held_up_by": [2],
    });
    let started_ms = &repair["started_ms"];
    let expected = json!({
        "node": 1, "clock": 1_000_000, "peers": [peer], "keyspaces": [keyspace],
        "scrub_bytes_per_second": 4 << 20, "last_scrub_s": 1.0, "quarantined": 4,
        "events": [], "events_since_ms": started_ms, "started_ms": started_ms,
        "verdict": {
            "state": "comparing", "sentence": "compared 1 of 2 replicas", "compared": 1, "total": 2,
        },
    });
    assert_eq!(repair, expected);
    assert_eq!(page.get("/v1/repair").await.json()["peers"][0]["compared"], 2);
    let eventual = page.get("/v1/repair?keyspace=eventual").await.json();
    assert_eq!(eventual["peers"][0]["partitions"], 2);
    let begun = page.json("POST", "/v1/repair?peer=2", &json!(null)).await;
    assert_eq!(begun.json(), json!({ "clock": 1_000_000, "started_ms": started_ms }));
    page.json("POST", "/v1/repair", &json!(null)).await;
    assert_eq!(page.memory.repairs(), [kvorum_core::NodeId::new(2), None]);
    for wrong in ["peer=1", "peer=4", "peer=x", "keyspace=eventual"] {
        let answer = page.json("POST", &format!("/v1/repair?{wrong}"), &json!(null)).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{wrong}");
    }
    assert_eq!(page.get("/v1/repair?keyspace=default").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(page.get("/v1/repair?sinc=1").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn openapi_routes_and_references_resolve() {
    let page = page();
    let document = page.get("/openapi.json").await.json();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let mut references = Vec::new();
    collect_references(&document, &mut references);
    assert!(references.len() > 50);
    for reference in references {
        let name = reference.strip_prefix("#/components/schemas/").unwrap();
        assert!(schemas.contains_key(name), "{name}");
    }
    for (path, methods) in document["paths"].as_object().unwrap() {
        let uri = path.replace("{ks}", "default").replace("{key}", "k");
        for method in methods.as_object().unwrap().keys() {
            let answer = page.send(&method.to_uppercase(), &uri, &[], Body::empty()).await;
            let code = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
            assert!(code["code"] != "NOPATH" && code["code"] != "NOMETHOD", "{method} {uri}");
        }
    }
}

#[tokio::test]
async fn response_fields_match_schemas_and_are_sorted() {
    let page = page();
    page.send("PUT", KEY, &[], "v").await;
    let document = page.get("/openapi.json").await.json();
    let mut checked = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let content = &methods["get"]["responses"]["200"]["content"]["application/json"];
        let Some(reference) = content["schema"]["$ref"].as_str() else { continue };
        let schema = document.pointer(&reference[1..]).unwrap();
        let Some(properties) = schema["properties"].as_object() else { continue };
        let answer = page.get(&path.replace("{ks}", "default").replace("{key}", "k")).await;
        let body = answer.json();
        assert_eq!(answer.body, body.to_string(), "{path}");
        if answer.status == 200 {
            let fields = body.as_object().unwrap();
            assert!(fields.keys().all(|name| properties.contains_key(name)), "{path}");
            let mut required = schema["required"].as_array().unwrap().iter();
            assert!(required.all(|name| fields.contains_key(name.as_str().unwrap())), "{path}");
            checked += 1;
        }
    }
    assert!(checked > 10);
}

fn collect_references(value: &Value, references: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value.as_str() {
                    Some(target) if name == "$ref" => references.push(target.to_owned()),
                    _ => collect_references(value, references),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, references)),
        _ => {}
    }
}

#[tokio::test]
async fn wrong_parameters_paths_and_methods_are_named() {
    let page = page();
    for (method, uri, status, text) in [
        ("GET", "/nothing", 404, "/nothing"),
        ("GET", "/v1/keyspaces/default/keys/", 404, "/keys/"),
        ("PATCH", KEY, 405, "PATCH"),
        ("POST", "/metrics", 405, "POST"),
        ("PUT", "/v1/keyspaces/default/keys/k?ttl=5", 400, "\"ttl\""),
        ("PUT", "/v1/keyspaces/default/keys/k?ttl_ms=0", 400, "ttl_ms is 0"),
        ("PUT", "/v1/keyspaces/default/keys/k?ttl_ms=x", 400, "not a whole number below"),
        ("GET", "/v1/keyspaces/default/keys/%zz", 400, "hexadecimal"),
        ("GET", "/v1/keyspaces/%ff/keys/k", 400, "ks is not UTF-8"),
        ("GET", "/v1/keyspaces/none/keys/k", 404, "no keyspace \"none\""),
        ("GET", "/v1/keyspaces/default/keys?limit=0", 400, "between 1 and 1000"),
        ("GET", "/v1/keyspaces/default/keys?cursor=x", 400, "not one that a scan returned"),
        ("GET", "/v1/route", 400, "key is needed"),
    ] {
        let answer = page.send(method, uri, &[], "v").await;
        let document = answer.json();
        assert_eq!(answer.status.as_u16(), status, "{method} {uri}: {document}");
        let detail = document["detail"].as_str().unwrap();
        assert!(detail.contains(text), "{method} {uri}: {detail}");
        assert_eq!(answer.header("content-type"), "application/problem+json");
    }
    let wrong = page.send("PATCH", KEY, &[], Body::empty()).await;
    assert!(wrong.header("allow").contains("DELETE"), "{:?}", wrong.headers);
}

#[tokio::test]
async fn openapi_declares_security_schemes_and_requirements() {
    let world = World::new();
    let admin = kvorum_auth::testing::basic("admin", "password");
    for (page, optional) in [(page(), true), (page_with_users(&world.authenticator), false)] {
        let document =
            page.send("GET", "/openapi.json", &[("authorization", &admin)], "").await.json();
        let security = document["security"].as_array().unwrap();
        for scheme in ["basic", "bearer", "mutualTLS"] {
            assert!(document["components"]["securitySchemes"][scheme]["type"].is_string());
            assert!(security.contains(&json!({ scheme: [] })));
        }
        assert_eq!(security.contains(&json!({})), optional);
        assert_eq!(document["paths"]["/readyz"]["get"]["security"], json!([]));
        assert_eq!(document["paths"]["/metrics"]["get"].get("security"), None);
    }
}

#[tokio::test]
async fn a_page_of_another_site_changes_nothing() {
    let page = page();
    let host = ("host", "node:8001");
    let status = async |method: &str, header: (&str, &str)| {
        page.send(method, "/v1/repair", &[host, header], "").await.status
    };
    for own in [
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-site", "none"),
        ("origin", "http://node:8001"),
        ("user-agent", "curl"),
    ] {
        assert_eq!(status("POST", own).await, StatusCode::OK, "{own:?}");
    }
    for other in [
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
        ("origin", "http://node:8002"),
        ("origin", "null"),
    ] {
        assert_eq!(status("POST", other).await, StatusCode::FORBIDDEN, "{other:?}");
        assert_eq!(status("GET", other).await, StatusCode::OK, "{other:?}");
    }
}

#[tokio::test]
async fn the_slashes_of_a_key_need_no_encoding() {
    let page = page();
    let keys = "/v1/keyspaces/default/keys";
    for key in ["a/b/c", "/a", "a/", "a//b", "a/replicas/b", "keys/a", "replicas"] {
        let uri = format!("{keys}/{key}");
        assert_eq!(page.send("PUT", &format!("{uri}?ttl_ms=9"), &[], key).await.status, 200);
        let got = page.get(&format!("{keys}/{}", key.replace('/', "%2F"))).await.json();
        assert_eq!(
            (&got["key"], &got["expires_at_ms"]),
            (&json!(key), &json!(kvorum_api::backend::memory::WALL_MS + 9))
        );
        for prefix in [keys, "/api/kv", "/kv"] {
            assert_eq!(page.get(&format!("{prefix}/{key}")).await.json()["value"], key);
        }
        assert!(page.get(&format!("{uri}/replicas")).await.json()["replicas"].is_array(), "{key}");
        assert_eq!(page.send("DELETE", &uri, &[], "").await.json()["was_live"], true);
    }
    assert_eq!(page.send("PUT", &format!("{keys}/a/replicas"), &[], "v").await.status, 405);
    assert_eq!(page.send("PUT", &format!("{keys}/a/b%2Freplicas"), &[], "v").await.status, 200);
}

#[tokio::test]
async fn the_root_varies_by_accept() {
    assert_eq!(page().get("/").await.header("vary"), "Accept");
}

#[tokio::test]
async fn the_replicas_of_a_collection_show_no_value() {
    let page = page();
    page.memory.command("HSET k f v");
    let replica = page.get(&format!("{KEY}/replicas")).await.json()["replicas"][0].take();
    assert_eq!((&replica["type"], &replica["value_length"]), (&json!("hash"), &json!(0)));
}
