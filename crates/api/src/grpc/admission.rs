//! Authenticates a call and authorizes its method before the message is read.

use axum::extract::Request;
use axum::response::Response;
use kvorum_auth::{Authenticator, Credentials, Privilege, client_of, on_behalf_of};
use kvorum_core::Error;

use super::login_timeout::LoggedIn;
use super::status::refuse;

/// The policy generation under which a request was authenticated.
#[derive(Clone, Copy, Debug)]
pub struct Generation(pub u64);

/// Lets a call pass or refuses it.
pub async fn admit<F: Future<Output = Response>>(
    authenticator: &Authenticator,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    authenticator.resolve_client(&mut request);
    let need = need(request.uri().path());
    if need != Privilege::Nothing
        && let Err(error) = authenticator.charge_address(client_of(request.extensions()))
    {
        return refuse(error).into_http();
    }
    if !authenticator.is_required() {
        return on_behalf_of(client_of(request.extensions()), next(request)).await;
    }
    // A starting node loads its users first, or a scan would take them for a change during the call.
    if need != Privilege::Nothing
        && authenticator.suspension().is_some()
        && !matches!(
            Credentials::of_request(request.headers(), request.extensions()),
            Credentials::None
        )
        && let Err(error) = authenticator.await_users().await
    {
        return refuse(error).into_http();
    }
    // Before it is asked who this is: what changes from now on is noticed later.
    let generation = Generation(authenticator.generation());
    let path = request.uri().path();
    let headers = request.headers();
    let extensions = request.extensions();
    let admitted = authenticator.admit(need, path, headers, extensions).await;
    // Who is refused what they ask for has logged in nevertheless.
    let is_known = matches!(admitted, Ok(_) | Err(Error::Forbidden(_)));
    if let Some(logged_in) =
        extensions.get::<LoggedIn>().filter(|_| is_known && need != Privilege::Nothing)
    {
        logged_in.set();
    }
    match admitted {
        Ok(identity) => {
            request.extensions_mut().insert(identity);
            request.extensions_mut().insert(generation);
            on_behalf_of(client_of(request.extensions()), next(request)).await
        }
        Err(error) => refuse(error).into_http(),
    }
}

/// What a method needs. That of an unknown service is for administrators.
pub fn need(path: &str) -> Privilege {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    match (service, method) {
        // Nodes prove themselves by their certificates.
        (
            "grpc.health.v1.Health" | "kvorum.peer.v1.Introduction" | "kvorum.peer.v1.Diagnostics",
            _,
        ) => Privilege::Nothing,
        ("kvorum.v1.Kv" | "kv.KeyValue" | "kv.KVStore" | "kv.Replicator", _) => Privilege::User,
        ("kvorum.v1.Admin", "Status" | "ListNodes" | "ListKeyspaces" | "Layout" | "Route")
        | ("kvorum.v1.Cluster", "GetClusterStatus" | "CanStop") => Privilege::User,
        ("kvorum.v1.Admin", "RepairStatus") => Privilege::Metrics,
        ("kvorum.v1.Admin", "ListQuarantined" | "GetQuarantined" | "KeyStatus" | "TopKeys") => {
            Privilege::Insight
        }
        // A backup has all data and password hashes, and whoever manages users can grant anything.
        ("kvorum.v1.Backup" | "kvorum.v1.Users", _) => Privilege::Everything,
        (service, _) if service.starts_with("grpc.reflection.") => Privilege::User,
        _ => Privilege::Admin,
    }
}
