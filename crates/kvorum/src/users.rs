//! `kvorum user` and `kvorum role`: edit the users file, whose edits its node replicates.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::{Args, Subcommand};
use kvorum_auth::password::Hash;
use kvorum_auth::{EditError, Editor, Policy, RoleGrant};
use serde_json::json;

use crate::exit::Exit;
use crate::login::new_password;
use crate::output::{self, Format};

/// The users file to edit.
#[derive(Args, Clone, Debug)]
pub struct UsersFile {
    /// File of users and roles (the `users_file` setting); its node replicates the edits.
    #[arg(long, env = "KVORUM_USERS_FILE", default_value = "users.toml", value_name = "FILE")]
    pub users_file: PathBuf,
}

/// The commands below `kvorum user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user.
    #[command(after_help = "\
Examples:
  kvorum user add ann --role admin
  kvorum user add shop --role shop < password.txt
  kvorum user add ci --role metrics --no-password

The password is asked for, or is the first line of standard input.")]
    Add {
        /// User name.
        name: String,
        /// A role; may be given several times.
        #[arg(long = "role", value_name = "NAME")]
        roles: Vec<String>,
        /// For a user who logs in with tokens or certificates only.
        #[arg(long)]
        no_password: bool,
        #[command(flatten)]
        file: UsersFile,
    },
    /// Change a user's password.
    #[command(after_help = "\
Example:
  kvorum user password ann")]
    Password {
        /// User name.
        name: String,
        #[command(flatten)]
        file: UsersFile,
    },
    /// List users and their roles.
    #[command(after_help = "\
Example:
  kvorum user list")]
    List(ListOptions),
    /// Remove a user. Its connections lose their permissions within a second.
    #[command(after_help = "\
Example:
  kvorum user remove ann")]
    Remove {
        /// User name.
        name: String,
        #[command(flatten)]
        file: UsersFile,
    },
}

/// The commands below `kvorum role`.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role.
    #[command(after_help = "\
Examples:
  kvorum role add shop --keyspace 'shop-*' --prefix cart: --allow read,write,delete,scan
  kvorum role add reader --allow read,scan

The verbs: read, write, delete, scan (to list keys), txn (to compare or read, and write, in one step),
admin, metrics. Every cluster has the roles admin (everything), operator (no data) and metrics.")]
    Add {
        /// Role name.
        name: String,
        /// Permitted verbs.
        #[arg(long, value_name = "VERBS", value_delimiter = ',', required = true)]
        allow: Vec<String>,
        /// Keyspace pattern; * matches any characters.
        #[arg(long, default_value = "*", value_name = "PATTERN")]
        keyspace: String,
        /// Key prefix.
        #[arg(long, default_value = "", value_name = "TEXT")]
        prefix: String,
        #[command(flatten)]
        file: UsersFile,
    },
    /// List roles and their permissions.
    #[command(after_help = "\
Example:
  kvorum role list")]
    List(ListOptions),
    /// Remove a role that no user has.
    #[command(after_help = "\
Example:
  kvorum role remove shop")]
    Remove {
        /// Role name.
        name: String,
        #[command(flatten)]
        file: UsersFile,
    },
}

/// Options of the commands that list.
#[derive(Args, Clone, Debug)]
pub struct ListOptions {
    /// Output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    #[command(flatten)]
    file: UsersFile,
}

/// Runs a command below `kvorum user`.
///
/// # Errors
/// The file is as it was.
pub fn run_user(command: &UserCommand) -> anyhow::Result<Exit> {
    match command {
        UserCommand::Add { name, roles, no_password, file } => {
            let hash = if *no_password { None } else { Some(new_hash()?) };
            change(file, |editor| {
                editor.add_user(name, hash.as_ref(), roles)?;
                if *no_password { editor.set_created(name, now_ms()) } else { Ok(()) }
            })
        }
        UserCommand::Password { name, file } => {
            let hash = new_hash()?;
            change(file, |editor| editor.set_password(name, &hash))
        }
        UserCommand::Remove { name, file } => change(file, |editor| editor.remove_user(name)),
        UserCommand::List(options) => list(options, |policy| {
            let users = policy.users().map(|(name, user)| {
                let what = if user.disabled { " (disabled)" } else { "" };
                let text = format!("{name}\t{}{what}", user.roles.join(", "));
                (text, json!({"name": name, "roles": user.roles, "disabled": user.disabled}))
            });
            users.collect()
        }),
    }
}

/// Runs a command below `kvorum role`.
///
/// # Errors
/// The file is as it was.
pub fn run_role(command: &RoleCommand) -> anyhow::Result<Exit> {
    match command {
        RoleCommand::Add { name, allow, keyspace, prefix, file } => {
            let (keyspaces, prefix, verbs) = (keyspace.clone(), prefix.clone(), allow.clone());
            let grant = RoleGrant { keyspaces, prefix, verbs };
            change(file, |editor| editor.add_role(name, &[grant]))
        }
        RoleCommand::Remove { name, file } => change(file, |editor| editor.remove_role(name)),
        RoleCommand::List(options) => list(options, |policy| {
            let rows = policy.roles().flat_map(|(name, permissions)| {
                permissions.grants().iter().map(move |grant| {
                    let prefix = String::from_utf8_lossy(&grant.prefix).into_owned();
                    let (keyspaces, verbs) = (&*grant.keyspaces, grant.verbs.to_string());
                    let text = format!("{name}\t{verbs} on {prefix}* in {keyspaces}");
                    let verbs: Vec<&str> = verbs.split(' ').collect();
                    let document = json!({
                        "name": name, "keyspaces": keyspaces, "prefix": prefix, "verbs": verbs,
                    });
                    (text, document)
                })
            });
            rows.collect()
        }),
    }
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX)
}

fn new_hash() -> anyhow::Result<Hash> {
    Ok(Hash::of(new_password()?.as_bytes())?)
}

/// Changes the file as a whole or not at all.
///
/// # Errors
/// [`EditError`].
pub fn change(
    file: &UsersFile,
    change: impl FnOnce(&mut Editor) -> Result<(), EditError>,
) -> anyhow::Result<Exit> {
    let mut editor = Editor::open(&file.users_file)?;
    change(&mut editor).map_err(|error| match error {
        EditError::Unknown(_) => anyhow::anyhow!(
            "{error} in {}; one that came from another node or a backup can be changed in the UI \
             or under /v1/users",
            file.users_file.display()
        ),
        error => error.into(),
    })?;
    editor.save()?;
    Ok(Exit::Ok)
}

/// One row as text and as JSON.
type Row = (String, serde_json::Value);

fn list(options: &ListOptions, rows: impl FnOnce(&Policy) -> Vec<Row>) -> anyhow::Result<Exit> {
    let policy = Editor::open(&options.file.users_file)?.policy()?;
    for (text, document) in rows(&policy) {
        match options.output {
            Format::Text => output::line(&text)?,
            Format::Json => output::json(&document)?,
        };
    }
    Ok(Exit::Ok)
}
