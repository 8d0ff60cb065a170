//! `GET /v1/keyspaces/{ks}/keys/{key}/replicas`, and `GET /v1/keyspaces/{ks}`.

use axum::Json;
use axum::extract::State;
use kvorum_core::{Error, Reply};
use serde_json::{Value, json};

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::problem::Problem;
use super::uri::{Path, Query};
use kvorum_api::data::ReplicaState;
use kvorum_api::grpc::keyspace::keyspace;
use kvorum_api::grpc::topology;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let json = "application/json";
    let replicas =
        Doc::new("The state of a key on each of its replicas.").answers::<body::Replicas>(json);
    let one = Doc::new("A keyspace, and how many keys it has.").answers::<topology::Keyspace>(json);
    api.route(Verb::Get, "/v1/keyspaces/{ks}/keys/{key}/replicas", User, list, &replicas).route(
        Verb::Get,
        "/v1/keyspaces/{ks}",
        User,
        describe,
        &one,
    )
}

async fn list(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
) -> Result<Json<body::Replicas>, Problem> {
    query.only(&[])?;
    let held = app.data().held(&identity, &path.keyspace()?, &path.bytes("key")).await?;
    Ok(Json(body::Replicas { replicas: held.iter().map(replica).collect() }))
}

fn replica(held: &ReplicaState) -> body::Replica {
    let node = held.node.get();
    match &held.answer {
        Ok(Reply::Found(item)) => body::Replica::Found {
            node,
            found: true,
            version: item.header.version.to_string(),
            r#type: item.header.value_type.name(),
            value_length: item.header.value_len,
        },
        Ok(Reply::Missing(version)) => {
            body::Replica::Missing { node, found: false, version: version.map(|it| it.to_string()) }
        }
        Ok(_) => {
            body::Replica::Failed { node, error: "unexpected reply from the replica".to_owned() }
        }
        Err(Error::Unavailable { .. }) => {
            body::Replica::Failed { node, error: "the node does not answer".to_owned() }
        }
        Err(error) => body::Replica::Failed { node, error: error.to_string() },
    }
}

async fn describe(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
) -> Result<Json<Value>, Problem> {
    query.only(&[])?;
    let name = path.keyspace()?;
    let (layout, id) = app.data().keyspace(&name)?;
    let found = layout.keyspace(id).ok_or_else(|| Error::NoKeyspace(name.clone()))?;
    let keys = Some(app.data().count(&identity, &name).await?);
    let described =
        topology::Keyspace { keys, ..keyspace(&layout, found, app.data().cache_policy(id)) };
    Ok(Json(json!(described)))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use kvorum_node::MemberState;
    use serde_json::json;

    use super::super::tests::page;

    #[tokio::test]
    async fn each_replica_tells_its_version_or_why_not() {
        let page = page();
        let key = "/v1/keyspaces/eventual/keys/k";
        let version = page.json("PUT", key, &json!({ "value": "hello" })).await.json();
        page.memory.change_status(|status| status.nodes[2].standing = MemberState::Suspect);
        let replicas = page.get(&format!("{key}/replicas")).await.json()["replicas"].clone();
        let held = json!({
            "node": 1, "found": true, "version": version["version"], "value_length": 5,
            "type": "string",
        });
        assert_eq!(replicas[0], held);
        assert_eq!(replicas[2], json!({ "node": 3, "error": "the node does not answer" }));
        page.send("DELETE", key, &[], "").await;
        let replicas = page.get(&format!("{key}/replicas")).await.json()["replicas"].clone();
        assert_eq!(replicas[1]["found"], false);
        assert!(replicas[1]["version"].as_str() > version["version"].as_str());
        let none = page.get("/v1/keyspaces/none/keys/k/replicas").await;
        assert_eq!(none.status, StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn a_keyspace_tells_how_many_keys_it_has() {
        let page = page();
        for key in ["a", "b"] {
            let key = format!("/v1/keyspaces/eventual/keys/{key}");
            page.json("PUT", &key, &json!({ "value": "v" })).await;
        }
        let keyspace = page.get("/v1/keyspaces/eventual").await.json();
        assert_eq!((&keyspace["keys"], &keyspace["replicas"]), (&json!(2), &json!(3)));
        assert_eq!(page.get("/v1/keyspaces/none").await.status, StatusCode::NOT_FOUND);
    }
}
