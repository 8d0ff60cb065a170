//! Loads the files that settings refer to, at startup and for `kvorum config check`.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use kvorum_auth::Authenticator;
use kvorum_config::Config;
use kvorum_node::NodeTls;
use rustix::fs::{Access, access};

use super::{Server, ServerError, refused};
use crate::traces::Traces;

/// The parts of a server that are made from files.
pub(super) struct Loaded {
    pub tls: Option<Arc<NodeTls>>,
    pub authenticator: Authenticator,
    pub traces: Option<Traces>,
}

impl Loaded {
    pub fn read(config: &Config) -> Result<Loaded, ServerError> {
        Ok(Loaded {
            tls: config.tls()?.map(Arc::new),
            authenticator: config.authenticator().map_err(refused)?,
            traces: Traces::wanted(config).map_err(refused)?,
        })
    }
}

impl Server {
    /// Loads what [`Server::start`] loads, but writes nothing, binds no port and leaves the data closed.
    ///
    /// # Errors
    /// [`ServerError::Refused`], as the start would give.
    pub async fn check(config: &Config) -> Result<(), ServerError> {
        let mut config = config.clone();
        // Opening the audit log would write to it, perhaps under a running node.
        if let Some(path) = config.take_audit_log() {
            check_writable(&path)
                .map_err(|why| refused(format!("audit_log, {}: {why}", path.display())))?;
        }
        Loaded::read(&config)?;
        let options = config.node_options();
        // The node does this itself when it opens its data.
        if let Some(source) = &options.master_key {
            source.read().await.map_err(refused)?;
        }
        match options.data_dir.ancestors().find(|path| path.is_file()) {
            Some(file) if !options.gateway => {
                Err(refused(format!("data_dir: {} is not a directory", file.display())))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that a file could be appended to or created.
fn check_writable(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(ErrorKind::IsADirectory.into()),
        Ok(_) => Ok(access(path, Access::READ_OK | Access::WRITE_OK)?),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Ok(access(path.with_file_name("."), Access::WRITE_OK)?)
        }
        Err(error) => Err(error),
    }
}
