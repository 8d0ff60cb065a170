//! Reads and changes users where the command line says: in the cluster, or in a users file.

use std::fs::File;
use std::path::{self, Path, PathBuf};

use clap::Args;
use kvorum_auth::password::Hash;
use kvorum_auth::{EditError, Editor, RoleGrant, UsersChange};
use kvorum_client::Error;
use kvorum_client::users::{Changed, Grant, Users};
use kvorum_core::text;
use serde_json::json;

use super::selection::Selection;
use crate::exit::{Exit, Failure, WrongUsage};
use crate::output::{self, Format};
use crate::target::Target;

/// The file that is used if nothing names a file or a cluster.
const DEFAULT_FILE: &str = "users.toml";
/// Where `kvorum init` and `kvorum secrets` put a node's secrets by default.
const SECRETS: &str = "kvorum-secrets";
/// Where `kvorum init` puts a node's settings by default.
const CONFIG: &str = "kvorum.toml";

/// The users file to edit.
#[derive(Args, Clone, Debug)]
pub struct UsersFile {
    /// Use this users file instead of the cluster; its node replicates the edits
    /// [default: users.toml, if no cluster is configured]
    #[arg(long, env = "KVORUM_USERS_FILE", hide_env_values = true, value_name = "FILE")]
    users_file: Option<PathBuf>,
}

/// The flags that choose a [`Directory`].
pub type Location = Selection<UsersFile>;

/// The users that a command works on.
#[derive(Debug)]
pub struct Directory<'a> {
    location: &'a Location,
    /// `None` for those of the cluster.
    file: Option<&'a Path>,
}

/// The users and roles of a [`Directory`].
#[derive(Debug)]
pub struct Listing {
    /// Each user's name and roles, and whether it is disabled.
    pub users: Vec<(String, Vec<String>, bool)>,
    /// Each role's name and grants.
    pub roles: Vec<(String, Vec<RoleGrant>)>,
}

impl<'a> Directory<'a> {
    /// Chooses the cluster or a file.
    ///
    /// # Errors
    /// [`WrongUsage`] if the flags name both, or the default file would be a stray one.
    pub fn at(location: &'a Location) -> Result<Directory<'a>, WrongUsage> {
        let named = location.local.users_file.as_deref();
        if location.uses_cluster(named.is_some())? {
            return Ok(Directory { location, file: None });
        }
        let file = named.unwrap_or(Path::new(DEFAULT_FILE));
        if named.is_none()
            && !file.exists()
            && let Some(sign) = sign_of_a_node()
        {
            return Err(WrongUsage(format!(
                "{} belongs to a node that would not read ./{DEFAULT_FILE}: connect to its cluster with \
                 --endpoint and credentials, or pass --users-file; nothing was executed",
                sign.display()
            )));
        }
        Ok(Directory { location, file: Some(file) })
    }

    /// The users and roles.
    ///
    /// # Errors
    /// Those of the request or the file.
    pub fn list(&self) -> anyhow::Result<Listing> {
        let Some(path) = self.file else { return self.list_cluster() };
        let policy = Editor::open(path)?.policy()?;
        self.note_implicit_file(&format!("these are the entries of {}", path.display()));
        let users =
            policy.users().map(|(name, user)| (name.to_owned(), user.roles.clone(), user.disabled));
        let roles = policy.roles().map(|(name, permissions)| {
            (name.to_owned(), permissions.grants().iter().map(RoleGrant::from).collect())
        });
        Ok(Listing { users: users.collect(), roles: roles.collect() })
    }

    fn list_cluster(&self) -> anyhow::Result<Listing> {
        let listed = call(&self.location.target, async |users| users.list().await)?;
        if listed.stale {
            output::complain(
                "kvorum: warning: the node reaches no quorum; its users may be outdated",
            );
        }
        let users = listed.users.into_iter().map(|user| (user.name, user.roles, user.disabled));
        let grant = |Grant { keyspaces, prefix, verbs }| RoleGrant { keyspaces, prefix, verbs };
        let roles = listed
            .roles
            .into_iter()
            .map(|role| (role.name, role.grants.into_iter().map(grant).collect()));
        Ok(Listing { users: users.collect(), roles: roles.collect() })
    }

    /// Makes a change as a whole or not at all, and reports it.
    ///
    /// # Errors
    /// Those of the request or the file.
    pub fn change(&self, change: UsersChange) -> anyhow::Result<Exit> {
        let target = &self.location.target;
        let Some(path) = self.file else {
            let Changed { description: what, .. } =
                call(target, async |users| send(&users, change).await)?;
            let document = json!({"change": what, "users_file": null});
            output::print(target.output, &format!("{what} in the cluster"), &document)?;
            return Ok(Exit::Ok);
        };
        let is_revocation = matches!(change, UsersChange::RevokeToken { .. });
        if is_revocation && self.location.local.users_file.is_none() && !path.exists() {
            let text = "no cluster is configured and there is no users.toml: pass --endpoint and \
                        credentials, or --users-file; the token was not revoked";
            return Err(WrongUsage(text.to_owned()).into());
        }
        edit(path, &change)?;
        self.note_implicit_file(&format!("{change} in {}", path.display()));
        if target.output == Format::Json {
            let file = path.display().to_string();
            output::json(&json!({"change": change.to_string(), "users_file": file}))?;
        }
        Ok(Exit::Ok)
    }

    /// Says that a file was used, where the user may have meant the cluster.
    fn note_implicit_file(&self, what: &str) {
        let why = if self.location.local.users_file.is_none() {
            "no cluster is configured"
        } else if !self.location.is_explicitly_local() && self.location.has_cluster_in_environment()
        {
            "KVORUM_USERS_FILE is set"
        } else {
            return;
        };
        output::complain(&format!(
            "kvorum: note: {what}, because {why}; --endpoint selects a cluster"
        ));
    }
}

/// The secrets or the settings of a node on this host, unless those name the default users file.
fn sign_of_a_node() -> Option<PathBuf> {
    let config = std::env::var_os("KVORUM_CONFIG").map_or(CONFIG.into(), PathBuf::from);
    let names_default_file = || {
        let text = File::open(&config).and_then(text::read).ok()?;
        let settings: toml::Table = text.parse().ok()?;
        let named = path::absolute(settings.get("users_file")?.as_str()?).ok()?;
        Some(named == path::absolute(DEFAULT_FILE).ok()?)
    };
    if names_default_file() == Some(true) {
        return None;
    }
    [config, SECRETS.into()].into_iter().find(|path| path.exists())
}

/// Makes one call of the users service.
///
/// # Errors
/// Those of the connection flags, and [`Failure`].
pub fn call<T>(
    target: &Target,
    request: impl AsyncFnOnce(Users) -> Result<T, Error>,
) -> anyhow::Result<T> {
    let (client, runtime) = target.connect()?;
    runtime.block_on(request(client.users())).map_err(|error| {
        let is_unusable = ["NOUSERS", "UNIMPLEMENTED", "UNREACHABLE"].contains(&error.code());
        let error = anyhow::Error::from(Failure::from(error));
        if is_unusable {
            return error.context(
                "cannot use the cluster (--users-file and --secret-file work without it)",
            );
        }
        error
    })
}

async fn send(users: &Users, change: UsersChange) -> Result<Changed, Error> {
    let grant = |RoleGrant { keyspaces, prefix, verbs }| Grant { keyspaces, prefix, verbs };
    match change {
        UsersChange::AddUser { user, password, roles } => {
            users.add_user(user, password, roles).await
        }
        UsersChange::SetPassword { user, password } => users.set_password(user, password).await,
        UsersChange::AddPassword { user, password } => users.add_password(user, password).await,
        UsersChange::DropOldPassword(user) => users.drop_old_password(user).await,
        UsersChange::SetRoles(user, roles) => users.set_roles(user, roles).await,
        UsersChange::GrantRoles(user, roles) => users.grant_roles(user, roles).await,
        UsersChange::RevokeRoles(user, roles) => users.revoke_roles(user, roles).await,
        UsersChange::RemoveUser(user) => users.remove_user(user).await,
        UsersChange::AddRole(role, grants) => {
            users.add_role(role, grants.into_iter().map(grant).collect()).await
        }
        UsersChange::Grant(role, granted) => users.grant(role, grant(granted)).await,
        UsersChange::Revoke(role, revoked) => users.revoke(role, grant(revoked)).await,
        UsersChange::RemoveRole(role) => users.remove_role(role).await,
        UsersChange::RevokeToken { id, until_s } => users.revoke_token(id, until_s).await,
        UsersChange::RevokeTokensOf(user) => users.revoke_tokens_of(user).await,
    }
}

fn edit(path: &Path, change: &UsersChange) -> anyhow::Result<()> {
    let hash = change.password().map(|password| Hash::of(password.as_bytes())).transpose()?;
    let mut editor = Editor::open(path)?;
    match change.apply(&mut editor, hash.as_ref()) {
        // Scripts repeat revocations in files, and rely on the exit code 0.
        Err(EditError::Exists(_)) if matches!(change, UsersChange::RevokeToken { .. }) => {}
        Err(error @ EditError::Unknown(_)) => anyhow::bail!(
            "{error} in {}; one that exists only in the cluster can be changed with \
             --endpoint instead of --users-file",
            path.display()
        ),
        result => result?,
    }
    Ok(editor.save()?)
}
