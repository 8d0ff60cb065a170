//! The HTTP front end: REST, health, metrics, and the interfaces of the reference systems.
//!
//! Handlers only translate. [`api::Api`] registers each route together with its privilege and its OpenAPI entry, and
//! schemas are derived from the body types, so the document follows the code.

mod admission;
pub mod api;
pub mod app;
mod batch;
pub mod body;
mod collections;
mod command;
mod compat;
mod event_source;
mod health;
mod keys;
mod list;
mod measure;
mod middleware;
mod origin;
pub mod payload;
mod precondition;
pub mod problem;
pub mod schema;
mod slashes;
pub mod streamed;
mod subscribe;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, clippy::panic)]
pub mod testing;
pub mod text;
mod unsupported;
pub mod uri;
mod watch;

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use http::HeaderValue;
use kvorum_auth::Authenticator;
use kvorum_node::Tracer;
use tower::ServiceExt;
use tower::util::MapRequest;

use crate::data::Data;
use crate::history::History;
use crate::telemetry::Metrics;
use crate::traces::Follower;
use crate::watch::Watches;

use api::Api;
use app::App;
pub use event_source::MEDIA_TYPE as EVENT_STREAM;

/// What a client is told that connects when too many are connected.
pub const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: \
                          close\r\ncontent-length: 0\r\n\r\n";

/// The service that answers requests.
pub type Rest = MapRequest<Router, fn(Request) -> Request>;

/// The front end, ready to be served.
#[derive(Clone, Debug)]
pub struct Http {
    router: Router,
    data: Data,
    history: History,
}

impl Http {
    /// Builds the front end over `data`. `more_routes` adds to the routes for data, health and metrics.
    #[must_use]
    pub fn new(
        data: Data,
        authenticator: Authenticator,
        metrics: Metrics,
        watches: Watches,
        more_routes: fn(Api) -> Api,
    ) -> Http {
        let (router, privileges, document) =
            more_routes(data_routes()).finish(authenticator.is_required());
        let history = History::default();
        let app = App::new(
            data.clone(),
            authenticator,
            metrics,
            privileges,
            document,
            history.clone(),
            watches,
        );
        let router = router
            .fallback(problem::unknown_path)
            .method_not_allowed_fallback(problem::wrong_method)
            .layer(from_fn_with_state(app.clone(), middleware::run))
            .with_state(app);
        Http { router, data, history }
    }

    /// The same front end, which answers to these names only, addresses and those of this machine; to
    /// any without them.
    #[must_use]
    pub fn called(self, names: Option<Vec<String>>) -> Http {
        let Some(names) = names else { return self };
        let known = from_fn_with_state(Arc::from(names), origin::refuse_other_names);
        Http { router: self.router.layer(known), ..self }
    }

    /// The same front end, for pages of this origin as well, or of all (`*`).
    #[must_use]
    pub fn open_to(self, origin: Option<&HeaderValue>) -> Http {
        let Some(origin) = origin else { return self };
        let cors = from_fn_with_state(origin.clone(), origin::cors);
        Http { router: self.router.layer(cors), ..self }
    }

    /// The same front end, whose requests are traced if somebody wants that.
    #[must_use]
    pub fn traced(self, tracer: Option<&Tracer>) -> Http {
        let Some(tracer) = tracer else { return self };
        let follower = Follower::new(tracer, measure::Traced);
        let follow = move |request, next: Next| follower.clone().call(request, |it| next.run(it));
        Http { router: self.router.layer(from_fn(follow)), ..self }
    }

    /// What answers requests, without connections.
    pub fn router(self) -> Rest {
        // A layer would run after routing.
        self.router.map_request(slashes::encode as fn(Request) -> Request)
    }

    /// Records the samples of `/v1/history` for as long as it is polled.
    pub fn sample_history(&self) -> impl Future<Output = Infallible> + use<> {
        self.history.clone().keep(self.data.clone())
    }
}

/// The routes for data, health and metrics.
pub fn data_routes() -> Api {
    let sections = [
        keys::routes,
        list::routes,
        collections::routes,
        command::routes,
        batch::routes,
        watch::routes,
        subscribe::routes,
        health::routes,
        compat::routes,
    ];
    sections.into_iter().fold(Api::new(), |api, section| section(api))
}

#[cfg(test)]
mod tests;
