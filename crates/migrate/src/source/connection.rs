//! A connection to a source, which waits while the server runs a long script.

use redis::Cmd;

use crate::error::{Error, Result};
use crate::link::{Link, Reply, Server};
use crate::retry::retry;

/// It is not reopened: a cursor means nothing to a server that has restarted.
pub(crate) struct Connection(pub Link);

/// The source is only read, so a pipeline can be repeated.
impl Server for Connection {
    async fn pipeline(&mut self, commands: &[Cmd]) -> Result<Vec<Reply>> {
        let is_busy = |error: &Error| matches!(error, Error::Reply { code, .. } if code == "BUSY");
        // Only the outer error is retried; the inner one is that of the connection.
        retry(async || {
            let outcome = self.0.pipeline(commands).await;
            let busy = outcome.iter().flatten().filter_map(Reply::error).find(is_busy);
            busy.map_or(Ok(outcome), Err)
        })
        .await?
    }
}
