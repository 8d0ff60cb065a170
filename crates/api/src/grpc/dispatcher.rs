//! The path of every call: tracing, metrics, admission, its service, and the naming of refusals.
//!
//! These are plain function calls. As layers of a router they would be boxed and cloned for each
//! call, which costs more than a get.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use kvorum_auth::Authenticator;
use kvorum_proto::kvorum::v1::kv_server::{Kv, KvServer};
use tower::{BoxError, Service, ServiceExt};

use super::kv::{KvService, watch};
use super::large_message::Counted;
use super::measure::Methods;
use super::{admission, login_timeout, refusal, unary};
use crate::data::Data;
use crate::listen::count_if_long;
use crate::traces::Follower;

/// The start of the paths of [`KvServer`].
const KV: &str = "/kvorum.v1.Kv/";

/// All gRPC services as one. Clones share them.
#[derive(Clone, Debug)]
pub struct Dispatcher {
    services: Arc<Services>,
    follower: Option<Follower>,
}

#[derive(Debug)]
struct Services {
    service: Arc<KvService>,
    kv: KvServer<KvService>,
    /// The same with room for the longest value. Only a message that is not compressed has a size to be [`Counted`].
    large_kv: KvServer<KvService>,
    others: Router,
    data: Arc<Data>,
    authenticator: Authenticator,
    methods: Methods,
}

impl Dispatcher {
    pub(super) fn new(
        service: Arc<KvService>,
        [kv, large_kv]: [KvServer<KvService>; 2],
        others: Router,
        data: Data,
        authenticator: Authenticator,
        methods: Methods,
    ) -> Dispatcher {
        let services = Arc::new(Services {
            service,
            kv,
            large_kv,
            others,
            data: Arc::new(data),
            authenticator,
            methods,
        });
        Dispatcher { services, follower: None }
    }

    /// The same services, whose calls are traced.
    pub(super) fn followed_by(self, follower: Follower) -> Dispatcher {
        Dispatcher { follower: Some(follower), ..self }
    }
}

impl<B> Service<Request<B>> for Dispatcher
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let services = Arc::clone(&self.services);
        let may_be_large = may_be_large(&request);
        let request = request
            .map(|body| Body::new(Counted::new(body, Arc::clone(&services.data), may_be_large)));
        match self.follower.clone() {
            None => Box::pin(async move { Ok(services.answer(request).await) }),
            Some(follower) => Box::pin(async move {
                Ok(follower.call(request, |request| services.answer(request)).await)
            }),
        }
    }
}

impl Services {
    async fn answer(&self, mut request: Request) -> Response {
        let backlog = login_timeout::mark(&mut request);
        let measurement = self.methods.begin(request.uri().path());
        let mut response =
            admission::admit(&self.authenticator, request, |request| self.route(request)).await;
        refusal::name(response.headers_mut());
        measurement.end(&response);
        count_if_long(response, &self.data.request_memory(), self.data.buffers(), backlog)
    }

    async fn route(&self, request: Request) -> Response {
        let method = request.uri().path().strip_prefix(KV).filter(|_| may_be_large(&request));
        let called = match method {
            Some("Get") => unary::call(request, |get| self.service.get(get)).await,
            Some("Put") => unary::call(request, |put| self.service.put(put)).await,
            Some("Delete") => unary::call(request, |delete| self.service.delete(delete)).await,
            _ => Err(request),
        };
        let request = match called {
            Ok(response) => return response,
            Err(request) => request,
        };
        if request.uri().path().starts_with(KV) {
            let kv = if may_be_large(&request) { &self.large_kv } else { &self.kv };
            let called = kv.clone().call(request);
            let Ok(response) = called.await;
            return watch::with_own_body(response.map(Body::new));
        }
        let Ok(response) = Box::pin(self.others.clone().oneshot(request)).await;
        response
    }
}

fn may_be_large<B>(request: &Request<B>) -> bool {
    request.uri().path().starts_with(KV)
        && request.headers().get("grpc-encoding").is_none_or(|encoding| encoding == "identity")
}
