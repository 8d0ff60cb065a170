//! Encryption of the node's data: `/v1/encryption`.

use axum::Json;
use axum::extract::State;
use kvorum_node::{KeyChange, KeyStatus};

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::body;
use super::problem::Problem;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Admin, Insight};
    let answers = |text| Doc::new(text).answers::<body::Encryption>("application/json");
    let show = answers("The node's encryption keys and the progress of a rotation.");
    let rotate = answers("Rotate the data key and re-encrypt existing data in the background.");
    let rewrap = answers("Rewrap the data keys with the currently configured master key.");
    api.route(Verb::Get, "/v1/encryption", Insight, status, &show)
        .route(Verb::Post, "/v1/encryption/rotate", Admin, begin_rotate, &rotate)
        .route(Verb::Post, "/v1/encryption/rewrap", Admin, begin_rewrap, &rewrap)
}

async fn status(State(app): State<App>) -> Json<body::Encryption> {
    let status = app.data().status();
    let keys = status.encryption.map(|keys| {
        let KeyStatus { master, data, pending, log_bytes, former_bytes, has_former } = keys;
        body::EncryptionKeys {
            master_key: master.to_string(),
            data_key: data.to_string(),
            pending,
            log_bytes,
            former_bytes,
            has_former,
        }
    });
    Json(body::Encryption { node: status.id.get(), keys })
}

async fn begin_rotate(state: State<App>) -> Result<Json<body::Encryption>, Problem> {
    state.data().change_keys(KeyChange::Rotate).await?;
    Ok(status(state).await)
}

async fn begin_rewrap(state: State<App>) -> Result<Json<body::Encryption>, Problem> {
    state.data().change_keys(KeyChange::Rewrap).await?;
    Ok(status(state).await)
}
