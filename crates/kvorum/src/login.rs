//! Login flags and password prompts. Passwords are never arguments, which other local users can
//! read.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use kvorum_client::Credentials;
use kvorum_core::text;

use crate::exit::WrongUsage;
use crate::output;

/// Credentials for a cluster that requires authentication.
#[derive(Args, Clone, Debug)]
pub struct LoginOptions {
    /// Log in as this user; prompts for the password unless --password-file is given.
    #[arg(long, env = "KVORUM_USER", hide_env_values = true, value_name = "NAME")]
    user: Option<String>,
    /// A file that holds the password.
    #[arg(long, env = "KVORUM_PASSWORD_FILE", hide_env_values = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// A file that holds a token, instead of a user; KVORUM_TOKEN may hold the token itself.
    #[arg(long, env = "KVORUM_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl LoginOptions {
    /// The credentials. A user counts more than a token.
    ///
    /// # Errors
    /// [`WrongUsage`] if a file cannot be read, or there is nobody to ask for the password.
    pub fn credentials(&self) -> Result<Credentials, WrongUsage> {
        if let Some(user) = self.user.clone() {
            let password = match &self.password_file {
                Some(path) => secret_in(path)?,
                None => ask(&format!("password of {user}: "))
                    .map_err(|error| WrongUsage(format!("{error:#}; --password-file names one")))?,
            };
            return Ok(Credentials::Password { user, password });
        }
        if let Some(path) = &self.token_file {
            return secret_in(path).map(Credentials::Token);
        }
        Ok(token_from_env().map_or(Credentials::None, Credentials::Token))
    }

    /// Whether there are credentials, without reading a file or prompting.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        self.user.is_some() || self.token_file.is_some() || token_from_env().is_some()
    }
}

fn token_from_env() -> Option<String> {
    std::env::var("KVORUM_TOKEN").ok().filter(|token| !token.is_empty())
}

/// The secret that a file holds, without white space around it. A BOM stays: whoever verifies the
/// secret accepts it with or without one.
///
/// # Errors
/// [`WrongUsage`].
pub fn secret_in(path: &Path) -> Result<String, WrongUsage> {
    let text = std::fs::File::open(path).and_then(text::read_with_bom);
    let text = text.map_err(|why| WrongUsage(format!("cannot read {}: {why}", path.display())))?;
    if text::trim(&text).is_empty() {
        // Not an error: a cluster without authentication takes the request.
        output::complain(&format!("kvorum: warning: {} is empty", path.display()));
    }
    Ok(text.trim().to_owned())
}

/// A new password: typed twice on a terminal, else one line of standard input.
///
/// # Errors
/// The two differ, or there is none.
pub fn new_password() -> anyhow::Result<String> {
    if !std::io::stdin().is_terminal() {
        let text = text::read(std::io::stdin().lock()).context("cannot read standard input")?;
        let password = text.lines().next().unwrap_or_default();
        anyhow::ensure!(!password.is_empty(), WrongUsage("standard input has no password".into()));
        return Ok(password.to_owned());
    }
    let password = ask("new password: ")?;
    let again = ask("again: ")?;
    anyhow::ensure!(password == again, WrongUsage("the passwords differ".to_owned()));
    Ok(password)
}

/// Asks on the terminal for a line that is not shown.
fn ask(what: &str) -> anyhow::Result<String> {
    rpassword::prompt_password(what).context("cannot ask for the password on a terminal")
}
