//! State shared by all handlers.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use kvorum_auth::{Authenticator, Author, client_of};
use kvorum_core::Identity;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::api::Privileges;
use super::measure::Meters;
use super::payload;
use crate::data::Data;
use crate::history::History;
use crate::telemetry::Metrics;
use crate::watch::Watches;

/// The state of the front end. Clones share it.
#[derive(Clone, Debug)]
pub struct App(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    data: Data,
    authenticator: Authenticator,
    metrics: Metrics,
    meters: Meters,
    privileges: Privileges,
    document: Value,
    history: History,
    watches: Watches,
    body_budget: Arc<Semaphore>,
}

impl App {
    pub fn new(
        data: Data,
        authenticator: Authenticator,
        metrics: Metrics,
        privileges: Privileges,
        document: Value,
        history: History,
        watches: Watches,
    ) -> App {
        let body_budget = payload::budget();
        App(Arc::new(Inner {
            data,
            authenticator,
            metrics,
            meters: Meters::default(),
            privileges,
            document,
            history,
            watches,
            body_budget,
        }))
    }

    /// The data.
    pub fn data(&self) -> &Data {
        &self.0.data
    }

    /// Who knows the users.
    pub fn authenticator(&self) -> &Authenticator {
        &self.0.authenticator
    }

    /// The metrics of the process.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The metrics of requests.
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// What each route needs.
    pub fn privileges(&self) -> &Privileges {
        &self.0.privileges
    }

    /// The OpenAPI document.
    pub fn document(&self) -> &Value {
        &self.0.document
    }

    /// How the nodes were during the last minutes.
    pub fn history(&self) -> &History {
        &self.0.history
    }

    /// The watches of the process.
    pub fn watches(&self) -> &Watches {
        &self.0.watches
    }

    /// The memory for bodies that are being received.
    pub fn body_budget(&self) -> Arc<Semaphore> {
        Arc::clone(&self.0.body_budget)
    }
}

/// The authenticated identity of a request.
#[derive(Clone, Debug)]
pub struct Caller(pub Identity);

impl FromRequestParts<App> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Caller, Self::Rejection> {
        let known = parts.extensions.get::<Identity>().cloned();
        Ok(Caller(known.unwrap_or_else(|| app.authenticator().unauthenticated().identity)))
    }
}

impl FromRequestParts<App> for Author {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Author, Infallible> {
        let Caller(identity) = Caller::from_request_parts(parts, app).await?;
        Ok(Author { identity, from: client_of(&parts.extensions) })
    }
}
