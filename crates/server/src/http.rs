//! The administrative routes of the REST API, and the UI.

mod activity;
mod body;
mod caller;
mod cluster;
mod control;
mod diagnostics;
mod encryption;
mod quarantine;
mod repair;
mod replicas;
mod ui;
mod users;

use kvorum_api::http::api::{self, Api};
use kvorum_api::http::{app, payload, problem, schema, streamed, text, uri};

pub use diagnostics::local_report;

/// Adds the routes.
pub fn routes(api: Api) -> Api {
    let sections = [
        cluster::routes,
        control::routes,
        replicas::routes,
        activity::routes,
        diagnostics::routes,
        repair::routes,
        quarantine::routes,
        encryption::routes,
        caller::routes,
        users::routes,
        ui::routes,
    ];
    sections.into_iter().fold(api, |api, section| section(api))
}

#[cfg(test)]
mod permission_tests;
#[cfg(test)]
mod tests;
