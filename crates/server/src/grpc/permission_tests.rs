//! Tests that every method denies unauthorized callers.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use kvorum_api::grpc::admission::{Generation, admit, need};
use kvorum_auth::Privilege;
use kvorum_auth::testing::{World, basic};
use tonic::Code;
use tonic::service::Routes;
use tower::ServiceExt;

use super::*;
use kvorum_api::backend::memory::Memory;
use kvorum_api::data::Data;
use kvorum_api::grpc::Grpc;
use kvorum_api::watch::Watches;

async fn code(grpc: &Grpc, path: &str, authorization: Option<&str>) -> Code {
    let mut request = Request::builder().method("POST").uri(path);
    request = request.header("content-type", "application/grpc");
    if let Some(value) = authorization {
        request = request.header("authorization", value);
    }
    // An empty message.
    let request = request.body(Body::from(&[0_u8; 5][..])).unwrap();
    let response = grpc.services().router.oneshot(request).await.unwrap();
    let status = response.headers().get("grpc-status");
    if status.is_some_and(|status| status != "0") {
        assert_eq!(response.headers().get("kvorum-executed").unwrap(), "no", "{path}");
    }
    status.map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()))
}

#[tokio::test]
async fn only_health_and_peer_services_need_no_permissions() {
    let world = World::new();
    let data = Data::new(Memory::new() as Arc<_>, "default");
    let watches = Watches::new(data.clone(), world.authenticator.clone());
    let services = services(Routes::default(), &data, &world.authenticator).unwrap();
    let grpc = Grpc::new(&data, &world.authenticator, services, watches).unwrap();
    let mut refused = 0;
    for descriptors in DESCRIPTORS {
        for path in kvorum_proto::methods(descriptors).unwrap().into_iter().map(|(path, _)| path) {
            if need(&path) == Privilege::Nothing {
                let open = [
                    "/grpc.health.v1.Health/",
                    "/kvorum.peer.v1.Introduction/",
                    "/kvorum.peer.v1.Diagnostics/",
                ];
                assert!(open.iter().any(|service| path.starts_with(service)), "{path}");
                continue;
            }
            refused += 1;
            assert_eq!(code(&grpc, &path, None).await, Code::Unauthenticated, "{path}");
            let nobody = basic("nobody", "password");
            assert_eq!(code(&grpc, &path, Some(&nobody)).await, Code::PermissionDenied, "{path}");
        }
    }
    assert!(refused > 20);
}

#[tokio::test]
async fn call_that_waits_for_the_users_has_their_generation() {
    let world = World::new();
    let authenticator = &world.authenticator;
    authenticator.suspend("the users are being loaded");
    let request = Request::builder().uri("/kvorum.v1.Kv/Scan");
    let request = request.header("authorization", basic("admin", "password"));
    let mut admitted_in = None;
    let call = admit(authenticator, request.body(Body::empty()).unwrap(), async |request| {
        admitted_in = request.extensions().get::<Generation>().map(|generation| generation.0);
        Response::default()
    });
    let load = async {
        let users = std::fs::read_to_string(world.file()).unwrap();
        std::fs::write(world.file(), users + "[users.eve]").unwrap();
        authenticator.reload().unwrap();
        authenticator.resume();
    };
    tokio::join!(biased; call, load);
    assert_eq!(admitted_in, Some(authenticator.generation()));
}
