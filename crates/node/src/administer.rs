//! Passes a command of the control plane to the shard thread.

use kvorum_control::{Command, Plan};
use kvorum_core::{Error, Executed, Outcome};
use tokio::sync::{mpsc, oneshot};

use crate::inbox::{Arrival, Control};

/// Runs a command, or only plans it.
pub(crate) async fn run(
    commands: mpsc::Sender<Arrival>,
    command: Command,
    dry_run: bool,
) -> Outcome<Plan> {
    let (answer, answered) = oneshot::channel();
    let control = Control::Admin { command: Box::new(command), dry_run, answer };
    commands
        .send(Arrival::Control(control))
        .await
        .map_err(|_| Error::NotServing("stopped".into()))?;
    let executed = if dry_run { Executed::No } else { Executed::Unknown };
    answered.await.unwrap_or(Err(Error::CoordinatorLost { executed }))
}
