//! `kvorum token`: tokens that are signed with the secret of the nodes (HS256).

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use kvorum_auth::{Claims, issue, peek};

use crate::exit::{Exit, WrongUsage};
use crate::login::secret_in;
use crate::users::{UsersFile, change};
use crate::{duration, output};

/// The commands below `kvorum token`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Issue a token and print it.
    Issue(IssueOptions),
    /// Revoke a token before it expires.
    #[command(after_help = "\
Examples:
  kvorum token revoke --token-file token.txt
  kvorum token revoke --id 5b0c6a...

Nodes refuse it within a second after they see the changed file.")]
    Revoke {
        /// A file that holds the token.
        #[arg(long, value_name = "FILE", required_unless_present = "id", conflicts_with = "id")]
        token_file: Option<PathBuf>,
        /// Token id (the jti claim).
        #[arg(long, value_name = "ID")]
        id: Option<String>,
        #[command(flatten)]
        file: UsersFile,
    },
    /// Print a token's claims without verifying its signature.
    #[command(after_help = "\
Example:
  kvorum token show token.txt")]
    Show {
        /// A file that holds the token.
        #[arg(value_name = "FILE")]
        token_file: PathBuf,
    },
}

/// Options of `kvorum token issue`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum token issue ann --secret-file jwt.key > token.txt
  kvorum token issue ci --role metrics --ttl 30d --audience shop

The secret is that of the nodes (jwt_secret): from a file, or from KVORUM_JWT_SECRET.")]
pub struct IssueOptions {
    /// User name.
    user: String,
    /// Role that overrides the user's roles in the users file; repeatable.
    #[arg(long = "role", value_name = "NAME")]
    roles: Vec<String>,
    /// Validity period (10m, 2h, 7d).
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = duration::parse)]
    ttl: Duration,
    /// The setting `jwt_issuer` of the nodes.
    #[arg(long, default_value = "kvorum", env = "KVORUM_JWT_ISSUER", value_name = "NAME")]
    issuer: String,
    /// The setting `jwt_audience` of the nodes, which defaults to the cluster name.
    #[arg(long, default_value = "kvorum", env = "KVORUM_JWT_AUDIENCE", value_name = "NAME")]
    audience: String,
    /// A file that holds the secret of the nodes.
    #[arg(long, env = "KVORUM_JWT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

/// Runs a command.
///
/// # Errors
/// A file that cannot be read, or a token that is none.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::Issue(options) => print_new(options),
        Command::Revoke { token_file, id, file } => {
            let (id, until) = match (token_file, id) {
                (Some(path), _) => {
                    let claims = peek(&secret_in(path)?)?;
                    let id = claims.get("jti").and_then(serde_json::Value::as_str);
                    let text = "the token has no id (jti) by which it could be revoked";
                    let id = id.ok_or_else(|| WrongUsage(text.to_owned()))?.to_owned();
                    (id, claims.get("exp").and_then(serde_json::Value::as_u64))
                }
                (None, id) => (id.clone().unwrap_or_default(), None),
            };
            // Without its end nobody knows when it may be forgotten.
            let until_s = until.unwrap_or(i64::MAX.unsigned_abs());
            change(file, |editor| editor.revoke(&id, until_s, now_s()))
        }
        Command::Show { token_file } => {
            output::json(&peek(&secret_in(token_file)?)?)?;
            Ok(Exit::Ok)
        }
    }
}

fn print_new(options: &IssueOptions) -> anyhow::Result<Exit> {
    let secret = match &options.secret_file {
        Some(path) => secret_in(path)?,
        None => std::env::var("KVORUM_JWT_SECRET").map_err(|_| {
            WrongUsage("the secret is needed: --secret-file, or KVORUM_JWT_SECRET".to_owned())
        })?,
    };
    let claims = Claims::fresh(&options.user, &options.issuer, &options.audience, options.ttl);
    let mut claims = claims.map_err(anyhow::Error::msg)?;
    claims.roles = (!options.roles.is_empty()).then(|| options.roles.clone());
    let token = issue(secret.trim().as_bytes(), &claims).map_err(WrongUsage)?;
    output::line(&token)?;
    Ok(Exit::Ok)
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
