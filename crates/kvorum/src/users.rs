//! `kvorum user` and `kvorum role`.

pub mod directory;
pub mod selection;

use clap::{Args, Subcommand};
use kvorum_auth::{RoleGrant, UsersChange};
use serde_json::json;

use self::directory::{Directory, Location};
use crate::exit::Exit;
use crate::login::new_password;
use crate::output;

/// The commands below `kvorum user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user.
    #[command(after_help = "\
Examples:
  kvorum user add ann --role admin
  kvorum user add shop --role shop < password.txt
  kvorum user add ci --role metrics --no-password
  kvorum user add rescue --role admin --users-file /etc/kvorum/users.toml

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
        location: Location,
    },
    /// Change a user's password.
    #[command(after_help = "\
Examples:
  kvorum user password ann
  kvorum user password shop --keep-old
  kvorum user password shop --drop-old

To change an application's password without an outage, set the new one with --keep-old, give it to
the application, and then run the command with --drop-old.")]
    Password {
        /// User name.
        name: String,
        /// Let the present password work too, until --drop-old.
        #[arg(long)]
        keep_old: bool,
        /// Set no password, but remove the older of the two.
        #[arg(long, conflicts_with = "keep_old")]
        drop_old: bool,
        #[command(flatten)]
        location: Location,
    },
    /// Give a user more roles.
    #[command(after_help = "\
Example:
  kvorum user grant ann --role shop --role metrics")]
    Grant(RolesOptions),
    /// Take roles from a user.
    #[command(after_help = "\
Example:
  kvorum user revoke ann --role shop")]
    Revoke(RolesOptions),
    /// List users and their roles.
    #[command(after_help = "\
Example:
  kvorum user list")]
    List(Location),
    /// Remove a user and revoke its tokens. Its connections lose their permissions at once.
    #[command(after_help = "\
Example:
  kvorum user remove ann")]
    Remove {
        /// User name.
        name: String,
        #[command(flatten)]
        location: Location,
    },
}

/// Options of `kvorum user grant` and `revoke`.
#[derive(Args, Debug)]
pub struct RolesOptions {
    /// User name.
    name: String,
    /// A role; may be given several times.
    #[arg(long = "role", value_name = "NAME", required = true)]
    roles: Vec<String>,
    #[command(flatten)]
    location: Location,
}

/// The commands below `kvorum role`.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role.
    #[command(after_help = "\
Examples:
  kvorum role add shop --keyspace 'shop-*' --prefix cart: --allow read,write,delete,scan
  kvorum role add reader --allow read,scan

The verbs are read, write, delete, scan (to list keys), txn (scripts that write, and transactions
that read and write), admin and metrics. Every cluster has the roles admin (everything), operator
(no data) and metrics.")]
    Add(GrantOptions),
    /// Give a role more permissions.
    #[command(after_help = "\
Example:
  kvorum role grant shop --keyspace 'shop-*' --prefix price: --allow read")]
    Grant(GrantOptions),
    /// Take permissions from a role.
    #[command(after_help = "\
Examples:
  kvorum role revoke shop --keyspace 'shop-*' --prefix price:
  kvorum role revoke reader --verbs scan

The keyspace pattern and the prefix must equal those of a grant in `kvorum role list`. The role's
other grants stay, even if they cover the same keys.")]
    Revoke {
        /// Role name.
        name: String,
        /// The verbs to take away [default: the whole grant]
        #[arg(long, value_name = "VERBS", value_delimiter = ',')]
        verbs: Vec<String>,
        #[command(flatten)]
        keys: Keys,
        #[command(flatten)]
        location: Location,
    },
    /// List roles and their permissions.
    #[command(after_help = "\
Example:
  kvorum role list")]
    List(Location),
    /// Remove a role that no user has.
    #[command(after_help = "\
Example:
  kvorum role remove shop")]
    Remove {
        /// Role name.
        name: String,
        #[command(flatten)]
        location: Location,
    },
}

/// Options of `kvorum role add` and `grant`.
#[derive(Args, Debug)]
pub struct GrantOptions {
    /// Role name.
    name: String,
    /// Permitted verbs.
    #[arg(long, value_name = "VERBS", value_delimiter = ',', required = true)]
    allow: Vec<String>,
    #[command(flatten)]
    keys: Keys,
    #[command(flatten)]
    location: Location,
}

/// The keys of a grant.
#[derive(Args, Debug)]
pub struct Keys {
    /// Keyspace pattern; * matches any characters.
    #[arg(long, default_value = "*", value_name = "PATTERN")]
    keyspace: String,
    /// Key prefix.
    #[arg(long, default_value = "", value_name = "TEXT")]
    prefix: String,
}

impl Keys {
    fn grant(&self, verbs: &[String]) -> RoleGrant {
        RoleGrant {
            keyspaces: self.keyspace.clone(),
            prefix: self.prefix.clone(),
            verbs: verbs.to_vec(),
        }
    }
}

/// Runs a command below `kvorum user`.
///
/// # Errors
/// Those of the request; a file is as it was.
pub fn run_user(command: &UserCommand) -> anyhow::Result<Exit> {
    match command {
        UserCommand::Add { name, roles, no_password, location } => {
            let directory = Directory::at(location)?;
            let password = if *no_password { None } else { Some(new_password()?) };
            directory.change(UsersChange::AddUser {
                user: name.clone(),
                password,
                roles: roles.clone(),
            })
        }
        UserCommand::Password { name, keep_old, drop_old, location } => {
            let directory = Directory::at(location)?;
            let user = name.clone();
            directory.change(if *drop_old {
                UsersChange::DropOldPassword(user)
            } else if *keep_old {
                UsersChange::AddPassword { user, password: new_password()? }
            } else {
                UsersChange::SetPassword { user, password: new_password()? }
            })
        }
        UserCommand::Grant(RolesOptions { name, roles, location }) => {
            Directory::at(location)?.change(UsersChange::GrantRoles(name.clone(), roles.clone()))
        }
        UserCommand::Revoke(RolesOptions { name, roles, location }) => {
            Directory::at(location)?.change(UsersChange::RevokeRoles(name.clone(), roles.clone()))
        }
        UserCommand::Remove { name, location } => {
            Directory::at(location)?.change(UsersChange::RemoveUser(name.clone()))
        }
        UserCommand::List(location) => list_users(location),
    }
}

/// Runs a command below `kvorum role`.
///
/// # Errors
/// Those of the request; a file is as it was.
pub fn run_role(command: &RoleCommand) -> anyhow::Result<Exit> {
    let (location, change) = match command {
        RoleCommand::Add(GrantOptions { name, allow, keys, location }) => {
            (location, UsersChange::AddRole(name.clone(), vec![keys.grant(allow)]))
        }
        RoleCommand::Grant(GrantOptions { name, allow, keys, location }) => {
            (location, UsersChange::Grant(name.clone(), keys.grant(allow)))
        }
        RoleCommand::Revoke { name, verbs, keys, location } => {
            (location, UsersChange::Revoke(name.clone(), keys.grant(verbs)))
        }
        RoleCommand::Remove { name, location } => (location, UsersChange::RemoveRole(name.clone())),
        RoleCommand::List(location) => return list_roles(location),
    };
    Directory::at(location)?.change(change)
}

fn list_users(location: &Location) -> anyhow::Result<Exit> {
    for (name, roles, disabled) in Directory::at(location)?.list()?.users {
        let text =
            format!("{name}\t{}{}", roles.join(", "), if disabled { " (disabled)" } else { "" });
        let document = json!({"name": name, "roles": roles, "disabled": disabled});
        output::print(location.target.output, &text, &document)?;
    }
    Ok(Exit::Ok)
}

fn list_roles(location: &Location) -> anyhow::Result<Exit> {
    let format = location.target.output;
    for (name, grants) in Directory::at(location)?.list()?.roles {
        if grants.is_empty() {
            let document = json!({"name": name, "keyspaces": "", "prefix": "", "verbs": []});
            output::print(format, &format!("{name}\t(no grants)"), &document)?;
        }
        for grant in grants {
            let RoleGrant { keyspaces, prefix, verbs } = &grant;
            let document =
                json!({"name": name, "keyspaces": keyspaces, "prefix": prefix, "verbs": verbs});
            output::print(format, &format!("{name}\t{grant}"), &document)?;
        }
    }
    Ok(Exit::Ok)
}
