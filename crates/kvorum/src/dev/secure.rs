//! Certificates, secrets and node flags for `kvorum dev --secure`. The files persist in the data
//! directory.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::cert::{self, CA_CERT, Kind};
use crate::discovery::LocalTls;
use crate::secrets::{self, SecretsSpec, TOKEN};

/// Where it lies in the data directory.
const DIRECTORY: &str = "certs";
/// The user whose certificate commands on this machine show. He may do everything.
const USER: &str = "dev";

/// The security files of a local cluster.
#[derive(Clone, Debug)]
pub struct Secure {
    directory: PathBuf,
    /// How other commands reach the cluster.
    pub tls: LocalTls,
}

impl Secure {
    /// Makes what is missing for a cluster of so many nodes, and renews the certificates.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn prepare(data_dir: &Path, nodes: u32, gateway: bool) -> anyhow::Result<Secure> {
        let directory = data_dir.join(DIRECTORY);
        let wanted = SecretsSpec {
            cluster: "kvorum",
            authority: &directory,
            hosts: (1..=nodes).map(|_| Vec::new()).collect(),
            gateways: gateway.then(Vec::new),
            users: &[(USER, "admin")],
        };
        wanted.make(&directory)?;
        let (cert, key) = Kind::user(USER).files(&directory);
        let tls = LocalTls { ca: directory.join(CA_CERT), cert, key, token: directory.join(TOKEN) };
        Ok(Secure { directory, tls })
    }

    /// Issues the certificate of one more node.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn certify(&self, name: String) -> anyhow::Result<()> {
        let ca = cert::authority(&self.directory)?;
        let hosts = cert::LOCAL.map(str::to_owned);
        cert::issue(&ca, &self.directory, &Kind::node(name), &hosts, secrets::YEAR)?;
        Ok(())
    }

    /// What `kvorum server` is told about it, for the node of this name.
    #[must_use]
    pub fn flags(&self, name: &str) -> Vec<OsString> {
        let files =
            secrets::settings(&self.directory, name).into_iter().flat_map(|(name, file)| {
                [format!("--{}", name.replace('_', "-")).into(), file.into_os_string()]
            });
        files.chain(["--auth".into(), "required".into()]).collect()
    }
}
