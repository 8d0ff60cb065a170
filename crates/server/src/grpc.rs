//! The administrative gRPC services, and reflection.

mod admin;
mod cluster;
mod users;

use kvorum_api::data::Data;
use kvorum_api::grpc::{DESCRIPTORS, GrpcError, RpcResult, caller, status};
use kvorum_auth::Authenticator;
use kvorum_proto::kvorum::v1::admin_server::AdminServer;
use kvorum_proto::kvorum::v1::cluster_server::ClusterServer;
use kvorum_proto::kvorum::v1::users_server::UsersServer;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;

/// The services that reflection lists.
const LISTED: [&str; 12] = [
    "kvorum.v1.Kv",
    "kvorum.v1.Admin",
    "kvorum.v1.Cluster",
    "kvorum.v1.Backup",
    "kvorum.v1.Users",
    "kvorum.peer.v1.Introduction",
    "kv.KeyValue",
    "kv.KVStore",
    "kv.Replicator",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

fn reflection() -> tonic_reflection::server::Builder<'static> {
    let mut builder =
        tonic_reflection::server::Builder::configure().include_reflection_service(false);
    for descriptors in DESCRIPTORS {
        builder = builder.register_encoded_file_descriptor_set(descriptors);
    }
    for service in LISTED {
        builder = builder.with_service_name(service);
    }
    builder
}

/// Adds the services to `routes`.
pub fn services(
    routes: Routes,
    data: &Data,
    authenticator: &Authenticator,
) -> Result<Routes, GrpcError> {
    let gate = caller::Gate::new(data.clone(), authenticator.clone());
    let cluster = ClusterServer::new(cluster::ClusterService::new(gate.clone()));
    let users = UsersServer::new(users::UsersService::new(gate.clone(), authenticator.clone()));
    let broken = |error: tonic_reflection::server::Error| GrpcError::Descriptors(error.to_string());
    Ok(routes
        .add_service(AdminServer::new(admin::AdminService::new(gate)).accept_compressed(Gzip))
        .add_service(cluster.accept_compressed(Gzip))
        .add_service(users.accept_compressed(Gzip))
        .add_service(reflection().build_v1().map_err(broken)?.accept_compressed(Gzip))
        .add_service(reflection().build_v1alpha().map_err(broken)?.accept_compressed(Gzip)))
}

#[cfg(test)]
mod permission_tests;
#[cfg(test)]
mod tests;
