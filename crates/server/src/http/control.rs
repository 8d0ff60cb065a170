//! Administration of nodes and keyspaces: `/v1/cluster`, and changes of `/v1/keyspaces`.

mod body;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use http::request::Parts;
use kvorum_auth::Author;
use kvorum_core::{Error, Outcome};

use self::body::{Empty, KeyspaceRequest, RecoverRequest, ReplaceRequest, SplitRequest};
use super::api::{Api, Doc, Verb};
use super::app::App;
use super::payload::Payload;
use super::problem::Problem;
use super::uri::{Path, Query};
use kvorum_api::data::report::{ClusterStatus, Plan, StopCheck};
use kvorum_api::data::{Change, Data};

const JSON: &str = "application/json";

type Planned = Result<Json<Plan>, Problem>;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Admin, User};
    let command = |text| {
        Doc::new(text).query("dry_run", "true: only plan the command.").answers::<Plan>(JSON)
    };
    let status = Doc::new("The members of the cluster and the progress of its moves.")
        .query("linearizable", "true: read the metadata through its quorum.")
        .answers::<ClusterStatus>(JSON);
    let stop = Doc::new("Whether every partition keeps its quorum without a node.")
        .answers::<StopCheck>(JSON);
    let rebalance = command("Plan the placement again.");
    let upgrade = command("Raise the feature level to the highest that all nodes support.");
    let recover = command("Continue with the reachable nodes after the loss of a majority.")
        .takes::<RecoverRequest>(JSON);
    let drain = command("Move all replicas off a node.");
    let undrain = command("Let a drained node take replicas again.");
    let remove = command("Drain a node, running or not, and remove it permanently.");
    let replace = command("Remove a node and give its replicas to another one.")
        .takes::<ReplaceRequest>(JSON);
    let create = command("Create a keyspace.").takes::<KeyspaceRequest>(JSON);
    let alter = command("Change settings of a keyspace.").takes::<KeyspaceRequest>(JSON);
    let split = command("Split a keyspace into more partitions.").takes::<SplitRequest>(JSON);
    let drop = command("Delete a keyspace and its data.").query(
        "accept_data_loss",
        "true: even if unreachable replicas may go on acknowledging writes.",
    );
    api.route(Verb::Get, "/v1/cluster/rebalance", User, cluster_status, &status)
        .route(Verb::Post, "/v1/cluster/rebalance", Admin, rebalance_cluster, &rebalance)
        .route(Verb::Post, "/v1/rebalance", Admin, rebalance_cluster, &rebalance)
        .route(Verb::Post, "/v1/cluster/upgrade", Admin, upgrade_cluster, &upgrade)
        .route(Verb::Post, "/v1/cluster/recover", Admin, recover_cluster, &recover)
        .route(Verb::Get, "/v1/cluster/nodes/{id}/can-stop", User, can_stop, &stop)
        .route(Verb::Post, "/v1/cluster/nodes/{id}/drain", Admin, drain_node, &drain)
        .route(Verb::Post, "/v1/cluster/nodes/{id}/undrain", Admin, undrain_node, &undrain)
        .route(Verb::Post, "/v1/cluster/nodes/{id}/remove", Admin, remove_node, &remove)
        .route(Verb::Post, "/v1/cluster/nodes/{id}/replace", Admin, replace_node, &replace)
        .route(Verb::Post, "/v1/keyspaces", Admin, create_keyspace, &create)
        .route(Verb::Patch, "/v1/keyspaces/{ks}", Admin, alter_keyspace, &alter)
        .route(Verb::Delete, "/v1/keyspaces/{ks}", Admin, drop_keyspace, &drop)
        .route(Verb::Post, "/v1/keyspaces/{ks}/split", Admin, split_keyspace, &split)
}

/// The parts of a request that all commands share.
struct AdminCall {
    data: Data,
    author: Author,
    dry_run: bool,
}

impl FromRequestParts<App> for AdminCall {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<AdminCall, Problem> {
        let query = Query::from_request_parts(parts, app).await?;
        query.only(&["dry_run"])?;
        let Ok(author) = Author::from_request_parts(parts, app).await;
        Ok(AdminCall { data: app.data().clone(), author, dry_run: query.flag("dry_run")? })
    }
}

impl AdminCall {
    async fn run(self, change: Change) -> Planned {
        Ok(Json(self.data.administer(self.author, change, self.dry_run).await?))
    }
}

async fn cluster_status(
    State(app): State<App>,
    query: Query,
) -> Result<Json<ClusterStatus>, Problem> {
    query.only(&["linearizable"])?;
    Ok(Json(app.data().cluster_status(query.flag("linearizable")?).await?))
}

async fn can_stop(
    State(app): State<App>,
    path: Path,
    query: Query,
) -> Result<Json<StopCheck>, Problem> {
    query.only(&[])?;
    Ok(Json(app.data().can_stop(node(&path)?).await?))
}

async fn rebalance_cluster(call: AdminCall, payload: Payload) -> Planned {
    let Empty {} = payload.optional_json().await?;
    call.run(Change::Rebalance).await
}

async fn upgrade_cluster(call: AdminCall, payload: Payload) -> Planned {
    let Empty {} = payload.optional_json().await?;
    call.run(Change::Upgrade).await
}

async fn recover_cluster(call: AdminCall, payload: Payload) -> Planned {
    let RecoverRequest { accept_data_loss, keep } = payload.optional_json().await?;
    call.run(Change::Recover { accept_data_loss, keep }).await
}

async fn drain_node(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let Empty {} = payload.optional_json().await?;
    call.run(Change::Drain(node(&path)?)).await
}

async fn undrain_node(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let Empty {} = payload.optional_json().await?;
    call.run(Change::Undrain(node(&path)?)).await
}

async fn remove_node(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let Empty {} = payload.optional_json().await?;
    call.run(Change::Remove(node(&path)?)).await
}

async fn replace_node(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let ReplaceRequest { replacement } = payload.optional_json().await?;
    call.run(Change::Replace(node(&path)?, replacement)).await
}

async fn create_keyspace(call: AdminCall, payload: Payload) -> Planned {
    let mut request: KeyspaceRequest = payload.json().await?;
    let name = request.name.take().ok_or_else(|| Error::invalid("the field name is needed"))?;
    call.run(Change::CreateKeyspace(name, request.into())).await
}

async fn alter_keyspace(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let request: KeyspaceRequest = payload.json().await?;
    let name = path.keyspace()?;
    if request.name.as_ref().is_some_and(|new| *new != name) {
        return Err(Error::invalid("a keyspace cannot be renamed").into());
    }
    call.run(Change::AlterKeyspace(name, request.into())).await
}

async fn split_keyspace(call: AdminCall, path: Path, payload: Payload) -> Planned {
    let SplitRequest { partitions } = payload.json().await?;
    call.run(Change::SplitKeyspace(path.keyspace()?, partitions)).await
}

async fn drop_keyspace(
    State(app): State<App>,
    author: Author,
    path: Path,
    query: Query,
    payload: Payload,
) -> Planned {
    query.only(&["dry_run", "accept_data_loss"])?;
    let Empty {} = payload.optional_json().await?;
    let accept_data_loss = query.flag("accept_data_loss")?;
    let call = AdminCall { data: app.data().clone(), author, dry_run: query.flag("dry_run")? };
    call.run(Change::DropKeyspace { name: path.keyspace()?, accept_data_loss }).await
}

fn node(path: &Path) -> Outcome<u32> {
    let id = path.text("id")?;
    id.parse().map_err(|_| Error::invalid(format!("{id:?} is not a node id")))
}
