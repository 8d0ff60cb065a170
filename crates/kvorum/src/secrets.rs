//! `kvorum secrets`: generates a CA, certificates, users, a token, the node secrets and the master
//! key. Containers and `kvorum dev --secure` use it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kvorum_auth::{Claims, Editor};
use kvorum_server::config::GATEWAY;

use crate::cert::{self, CA_CERT, Kind, Readers};
use crate::exit::Exit;
use crate::login::secret_in;
use crate::{key, output};

/// What nodes know each other by.
pub const CLUSTER_SECRET: &str = "cluster.secret";
/// What signs tokens.
pub const TOKEN_SECRET: &str = "token.secret";
/// What encrypts the data.
pub const MASTER_KEY: &str = "master.key";
/// Users and roles.
pub const USERS: &str = "users.toml";
/// A token of the first user.
pub const TOKEN: &str = "token";

/// Certificates and the token are renewed whenever secrets are made.
pub const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Options of `kvorum secrets`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example:
  kvorum secrets --dir secrets --authority authority db1.example.org db2.example.org db3.example.org

The directory then holds ca.crt, node-N.crt and node-N.key (with --gateway also gateway.crt and
gateway.key), cluster.secret, token.secret, master.key, users.toml with the users admin and
metrics, their certificates, and a token for admin. Running the command again keeps the secrets
and renews the certificates and the token.")]
pub struct Options {
    /// Output directory.
    #[arg(long, default_value = "kvorum-secrets", value_name = "DIR")]
    dir: PathBuf,
    /// Directory of the CA and its key, which nodes do not need [default: --dir]
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// Cluster name, as configured on the nodes.
    #[arg(long, default_value = "kvorum", value_name = "NAME")]
    cluster: String,
    /// Gateway host; repeat for each. Gateways share one certificate.
    #[arg(long, value_name = "HOST")]
    gateway: Vec<String>,
    /// If the CA is new, also do what `kvorum bootstrap` does for this data directory.
    #[arg(long, value_name = "DIR")]
    bootstrap: Option<PathBuf>,
    /// The host of each node, from node 1 on. Its certificate is for localhost as well.
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
}

/// Runs the command.
///
/// # Errors
/// Those of the file system, and names that are none for a certificate.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let Options { dir, authority, cluster, gateway, bootstrap, hosts } = options;
    let wanted = SecretsSpec {
        cluster,
        authority: authority.as_deref().unwrap_or(dir),
        hosts: hosts.iter().map(|host| vec![host.clone()]).collect(),
        gateways: (!gateway.is_empty()).then(|| gateway.clone()),
        users: &[("admin", "admin"), ("metrics", "metrics")],
    };
    // Before the CA exists, so that a run that is interrupted is repeated in full.
    if let Some(data_dir) = bootstrap.as_ref().filter(|_| !wanted.authority.join(CA_CERT).exists())
    {
        crate::bootstrap::permit(data_dir)?;
    }
    wanted.make(dir)?;
    let nodes = if hosts.len() == 1 { "one node needs" } else { "the nodes need" };
    output::line(&format!("{} has all that {nodes}", dir.display()))?;
    Ok(Exit::Ok)
}

/// The cluster to generate secrets for.
#[derive(Clone, Debug)]
pub struct SecretsSpec<'a> {
    /// The name of the cluster.
    pub cluster: &'a str,
    /// The directory of the CA.
    pub authority: &'a Path,
    /// The hosts of each node, from node 1 on, beside this machine's own.
    pub hosts: Vec<Vec<String>>,
    /// The hosts of gateways, if there are to be any.
    pub gateways: Option<Vec<String>>,
    /// Users without passwords, each with a role. The first one gets a token.
    pub users: &'a [(&'a str, &'a str)],
}

impl SecretsSpec<'_> {
    /// Makes what is missing in a directory, and renews certificates and the token.
    ///
    /// # Errors
    /// Those of the file system, and names that are none for a certificate.
    pub fn make(&self, dir: &Path) -> anyhow::Result<()> {
        self.certify(dir)?;
        for file in [CLUSTER_SECRET, TOKEN_SECRET, MASTER_KEY] {
            let path = dir.join(file);
            if !path.exists() {
                let secret = if file == MASTER_KEY { key::new_line()? } else { key::new()? };
                cert::write(&path, &secret, Readers::Owner)?;
            }
        }
        let users = dir.join(USERS);
        if !users.exists() {
            let mut editor = Editor::open(&users)?;
            for (user, role) in self.users {
                editor.add_user(user, None, &[(*role).to_owned()])?;
            }
            editor.save()?;
        }
        match self.users.first() {
            Some((user, _)) => {
                cert::write(&dir.join(TOKEN), &self.token(dir, user)?, Readers::Owner)
            }
            None => Ok(()),
        }
    }

    /// Makes the CA if there is none, and certificates for nodes and users.
    fn certify(&self, dir: &Path) -> anyhow::Result<()> {
        let ca = self.authority.join(CA_CERT);
        if !ca.exists() {
            cert::found(self.authority, self.cluster, 10 * YEAR)?;
        }
        let failed = || format!("cannot create {}", dir.display());
        std::fs::create_dir_all(dir).with_context(failed)?;
        if self.authority != dir {
            cert::write(&dir.join(CA_CERT), &kvorum_tls::read_pem(&ca)?, Readers::All)?;
        }
        let authority = cert::authority(self.authority)?;
        let nodes = (1..).zip(&self.hosts).map(|(id, hosts)| (node_name(id), hosts));
        let gateways = self.gateways.iter().map(|hosts| (GATEWAY.to_owned(), hosts));
        for (name, hosts) in nodes.chain(gateways) {
            let local = cert::LOCAL.map(str::to_owned);
            let hosts: Vec<String> = hosts.iter().cloned().chain(local).collect();
            cert::issue(&authority, dir, &Kind::node(name), &hosts, YEAR)?;
        }
        for (user, _) in self.users {
            cert::issue(&authority, dir, &Kind::user(*user), &[], YEAR)?;
        }
        Ok(())
    }

    fn token(&self, dir: &Path, user: &str) -> anyhow::Result<String> {
        let secret = secret_in(&dir.join(TOKEN_SECRET))?;
        let claims =
            Claims::fresh(user, "kvorum", self.cluster, YEAR).map_err(anyhow::Error::msg)?;
        kvorum_auth::issue(secret.as_bytes(), &claims).map_err(anyhow::Error::msg)
    }
}

/// The settings by which a node finds what is in a directory, and the files that they name.
#[must_use]
pub fn settings(dir: &Path, node: &str) -> [(&'static str, PathBuf); 7] {
    let (cert, key) = Kind::node(node).files(dir);
    [
        ("tls_cert", cert),
        ("tls_key", key),
        ("tls_ca", dir.join(CA_CERT)),
        ("users_file", dir.join(USERS)),
        ("cluster_secret_file", dir.join(CLUSTER_SECRET)),
        ("jwt_secret_file", dir.join(TOKEN_SECRET)),
        ("master_key_file", dir.join(MASTER_KEY)),
    ]
}

/// The name of a node whose settings have none.
#[must_use]
pub fn node_name(id: u32) -> String {
    format!("node-{id}")
}
