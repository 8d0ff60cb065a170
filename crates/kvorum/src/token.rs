//! `kvorum token`: tokens that are signed with the secret of the nodes (HS256).

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use kvorum_auth::{Claims, UsersChange, issue, peek};
use serde_json::{Value, json};

use crate::exit::{Exit, WrongUsage};
use crate::login::secret_in;
use crate::users::directory::{Directory, Location, call};
use crate::users::selection::Selection;
use crate::{duration, output};

/// The commands below `kvorum token`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Issue a token and print it.
    Issue(IssueOptions),
    /// Revoke a token before it expires.
    Revoke(RevokeOptions),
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
  kvorum token issue ann --ttl 30d > token.txt
  kvorum token issue ci --secret-file jwt.key --role metrics --audience shop

The cluster issues the token. With the nodes' jwt_secret (--secret-file, or KVORUM_JWT_SECRET) this
command signs it itself; --role, --issuer and --audience need that.")]
pub struct IssueOptions {
    /// User name.
    #[arg(value_name = "USER")]
    name: String,
    /// Validity period (10m, 2h, 7d).
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = duration::seconds)]
    ttl: Duration,
    #[command(flatten)]
    signer: Selection<Signing>,
}

/// The flags for signing a token without a cluster.
#[derive(Args, Debug)]
struct Signing {
    /// A file that holds the secret of the nodes.
    #[arg(long, env = "KVORUM_JWT_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Role that overrides the user's own roles; repeatable.
    #[arg(long = "role", value_name = "NAME")]
    roles: Vec<String>,
    /// The setting `jwt_issuer` of the nodes.
    #[arg(long, default_value = "kvorum", env = "KVORUM_JWT_ISSUER", value_name = "NAME")]
    issuer: String,
    /// The setting `jwt_audience` of the nodes, which defaults to the cluster name.
    #[arg(long, default_value = "kvorum", env = "KVORUM_JWT_AUDIENCE", value_name = "NAME")]
    audience: String,
}

/// Options of `kvorum token revoke`.
#[derive(Args, Debug)]
// Here --token-file names the token to revoke, so the caller's own token needs another flag.
#[command(mut_arg("token_file", |login| login.long("login-token-file")))]
#[command(group = ArgGroup::new("revoked").required(true))]
#[command(after_help = "\
Examples:
  kvorum token revoke --token-file leaked.txt
  kvorum token revoke --id 5b0c6a...
  kvorum token revoke --issued-to ann

The command logs in with --login-token-file, KVORUM_TOKEN_FILE or the other credentials, never with
--token-file. Nodes refuse the token within a second.")]
pub struct RevokeOptions {
    /// A file that holds the token to revoke.
    #[arg(long = "token-file", value_name = "FILE", group = "revoked")]
    revoked_file: Option<PathBuf>,
    /// Token id (the jti claim).
    #[arg(long, value_name = "ID", group = "revoked")]
    id: Option<String>,
    /// Revoke all tokens that have been issued to this user.
    #[arg(long, value_name = "USER", group = "revoked")]
    issued_to: Option<String>,
    #[command(flatten)]
    location: Location,
}

/// Runs a command.
///
/// # Errors
/// A file that cannot be read, a token that is none, and those of the request.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::Issue(options) => print_new(options),
        Command::Revoke(RevokeOptions { revoked_file, id, issued_to, location }) => {
            let change = match (revoked_file, issued_to) {
                (Some(path), _) => revocation_of(path)?,
                (None, Some(user)) => UsersChange::RevokeTokensOf(user.clone()),
                (None, None) => {
                    UsersChange::RevokeToken { id: id.clone().unwrap_or_default(), until_s: None }
                }
            };
            Directory::at(location)?.change(change)
        }
        Command::Show { token_file } => {
            output::json(&peek(&secret_in(token_file)?)?)?;
            Ok(Exit::Ok)
        }
    }
}

fn revocation_of(path: &Path) -> anyhow::Result<UsersChange> {
    let claims = peek(&secret_in(path)?)?;
    let text = "the token has no id (jti); --issued-to revokes all tokens of its user";
    let id =
        claims.get("jti").and_then(Value::as_str).ok_or_else(|| WrongUsage(text.to_owned()))?;
    let until_s = claims.get("exp").and_then(Value::as_u64);
    Ok(UsersChange::RevokeToken { id: id.to_owned(), until_s })
}

fn print_new(IssueOptions { name, ttl, signer }: &IssueOptions) -> anyhow::Result<Exit> {
    let in_variable = std::env::var("KVORUM_JWT_SECRET").ok();
    let Signing { secret_file, roles, issuer, audience } = &signer.local;
    let (token, id, until_s) = if signer
        .uses_cluster(secret_file.is_some() || in_variable.is_some())?
    {
        let issued = call(&signer.target, async |users| users.issue_token(name, *ttl).await)?;
        (issued.token, Some(issued.id), issued.until_s)
    } else {
        let text = "the secret is needed: --secret-file, or KVORUM_JWT_SECRET; a cluster (--endpoint) \
                    issues tokens without --role, --issuer and --audience";
        let secret = secret_file.as_deref().map(secret_in).transpose()?.or(in_variable);
        let secret = secret.ok_or_else(|| WrongUsage(text.to_owned()))?;
        let mut claims = Claims::fresh(name, issuer, audience, *ttl).map_err(anyhow::Error::msg)?;
        claims.roles = (!roles.is_empty()).then(|| roles.clone());
        (issue(secret.trim().as_bytes(), &claims).map_err(WrongUsage)?, claims.jti, claims.exp)
    };
    let document = json!({"token": token, "id": id, "until_s": until_s});
    output::print(signer.target.output, &token, &document)?;
    Ok(Exit::Ok)
}
