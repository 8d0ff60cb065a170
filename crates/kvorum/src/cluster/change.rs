//! The steps of every administrative command: plan, confirm, commit, wait.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::{Arg, Args};
use kvorum_client::{Change, Error};
use serde_json::json;
use tokio::runtime::Runtime;

use super::progress::{self, Goal};
use super::session::Session;
use super::text;
use crate::exit::{Exit, Failure, WrongUsage};
use crate::node_arg;
use crate::output::{self, Format};
use crate::target::Target;

/// The timeout of one status request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Options of every command that changes the cluster.
#[derive(Args, Debug)]
pub struct ChangeFlags {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Print the plan and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Return once the change is committed; moves continue in the background.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    wait: WaitFlags,
}

/// Connection flags whose `--timeout` limits the whole wait instead of one request.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", wait_timeout))]
pub struct WaitFlags {
    #[command(flatten)]
    target: Target,
}

fn wait_timeout(flag: Arg) -> Arg {
    flag.default_value("0s").help("Stop waiting after this long; 0s for no limit")
}

impl WaitFlags {
    pub(super) fn connect(&self) -> anyhow::Result<(Session, Runtime)> {
        let mut target = self.target.clone();
        target.timeout = REQUEST_TIMEOUT;
        let (client, runtime) = target.connect()?;
        let session = runtime.block_on(async { Session::new(client.options().clone()) })?;
        Ok((session, runtime))
    }

    pub(super) fn timeout(&self) -> Option<Duration> {
        Some(self.target.timeout).filter(|timeout| !timeout.is_zero())
    }

    pub(super) const fn output(&self) -> Format {
        self.target.output
    }
}

impl ChangeFlags {
    /// Carries out a change. With JSON output, the plan is the only document.
    ///
    /// # Errors
    /// If it is refused or not confirmed, or the wait ends early.
    pub fn run(&self, change: &Change) -> anyhow::Result<Exit> {
        self.run_with_nodes(|_| Ok(change.clone()))
    }

    /// Like [`ChangeFlags::run`]; `build` gets a function from a node's number or name to its id.
    pub(super) fn run_with_nodes(
        &self,
        build: impl FnOnce(&mut dyn FnMut(&str) -> anyhow::Result<u32>) -> anyhow::Result<Change>,
    ) -> anyhow::Result<Exit> {
        let format = self.wait.output();
        let (mut session, runtime) = self.wait.connect()?;
        let mut id_of =
            |node: &str| runtime.block_on(node_arg::resolve(node, session.local_status()));
        let change = &build(&mut id_of)?;
        let mut plan = runtime.block_on(session.plan(change)).map_err(Failure::from)?;
        let shown = text::plan(&plan);
        if self.dry_run || (*change == Change::Rebalance && plan.moves.is_empty() && !self.yes) {
            output::print(format, &format!("{shown}\nnothing was changed"), &json!(plan))?;
            return Ok(Exit::Ok);
        }
        self.say(&shown)?;
        if *change == (Change::Recover { accept_data_loss: false }) {
            let text = "recovery needs --accept-data-loss; nothing was changed";
            return Err(WrongUsage(text.to_owned()).into());
        }
        if let Some(question) = question(change).filter(|_| !self.yes) {
            confirm(question)?;
        }
        let goal = Goal::of(change).filter(|_| !self.no_wait);
        let agreed = match change {
            Change::Recover { .. } => Change::RecoverKeeping(plan.members.clone()),
            _ => change.clone(),
        };
        match runtime.block_on(session.apply(&agreed)) {
            Ok(applied) => {
                // Replicas may fail between the plan and their seal.
                let is_riskier = matches!(change, Change::DropKeyspaceAcceptingDataLoss(_))
                    && applied.notes != plan.notes;
                if applied.losses != plan.losses || is_riskier {
                    self.say(&format!("the plan has changed:\n{}", text::plan(&applied)))?;
                }
                plan = applied;
            }
            // A node may exit on its own removal before it answers. The others know the outcome.
            Err(Error::Unknown { .. }) if matches!(goal, Some(Goal::Removed(_))) => {
                plan.dry_run = false;
            }
            Err(error) => return Err(Failure::from(error).into()),
        }
        let result = match goal {
            Some(goal) => {
                runtime.block_on(progress::follow(&mut session, goal, self.wait.timeout()))?;
                goal.to_string()
            }
            None if self.no_wait => "committed; follow it with `kvorum cluster wait`".to_owned(),
            None => "done".to_owned(),
        };
        output::print(format, &result, &json!(plan))?;
        Ok(Exit::Ok)
    }

    fn say(&self, text: &str) -> anyhow::Result<()> {
        match self.wait.output() {
            Format::Text => {
                output::line(text)?;
            }
            Format::Json => output::complain(text),
        }
        Ok(())
    }
}

fn question(change: &Change) -> Option<&'static str> {
    match change {
        Change::CreateKeyspace(..) | Change::AlterKeyspace(..) | Change::Upgrade => None,
        Change::Recover { .. } => Some("Are all unreachable nodes stopped, and not just cut off?"),
        Change::DropKeyspace(_) | Change::DropKeyspaceAcceptingDataLoss(_) => {
            Some("Delete the keyspace and all its keys?")
        }
        Change::SplitKeyspace(..) => Some("Only a restore can undo a split. Proceed?"),
        _ => Some("Proceed?"),
    }
}

/// Asks a yes-or-no question on the terminal.
///
/// # Errors
/// If the answer is not yes; [`WrongUsage`] without a terminal.
pub fn confirm(question: &str) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        let text =
            format!("{question} Without a terminal, confirm with --yes; nothing was changed");
        return Err(WrongUsage(text).into());
    }
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    let confirmed = matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    anyhow::ensure!(confirmed, "cancelled; nothing was changed");
    Ok(())
}
