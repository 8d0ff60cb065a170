//! The choice between local files and the cluster, for commands that can work on either.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::discovery;
use crate::exit::WrongUsage;
use crate::target::Target;

/// The flags of [`Target`] that do not refer to a cluster.
const NEUTRAL: [&str; 2] = ["timeout", "output"];

/// The flags `L` of the local mode, the connection flags, and where their values came from.
#[derive(Clone, Debug)]
pub struct Selection<L> {
    /// The flags of the local mode.
    pub local: L,
    /// The connection flags.
    pub target: Target,
    /// One of the local flags on the command line.
    local_flag: Option<String>,
    /// The most explicit source of any connection flag.
    connection: Option<ValueSource>,
}

impl<L> Selection<L> {
    /// Whether to go through the cluster. The command line beats the environment, and within the
    /// environment the local mode wins: the environment of a node holds both.
    ///
    /// # Errors
    /// [`WrongUsage`] if the command line asks for both.
    pub fn uses_cluster(&self, local_in_environment: bool) -> Result<bool, WrongUsage> {
        match (&self.local_flag, self.connection == Some(ValueSource::CommandLine)) {
            (Some(flag), true) => Err(WrongUsage(format!(
                "--{flag} works without a cluster, and cannot be combined with connection flags \
                 such as --endpoint"
            ))),
            (Some(_), false) => Ok(false),
            (None, true) => Ok(true),
            (None, false) if local_in_environment => Ok(false),
            (None, false) => Ok(self.has_cluster_in_environment() || discovery::find().is_some()),
        }
    }

    /// Whether a local flag is on the command line.
    pub const fn is_explicitly_local(&self) -> bool {
        self.local_flag.is_some()
    }

    /// Whether a variable names an endpoint, credentials or certificates.
    pub fn has_cluster_in_environment(&self) -> bool {
        self.connection == Some(ValueSource::EnvVariable)
            || std::env::var_os("KVORUM_TOKEN").is_some_and(|token| !token.is_empty())
    }
}

impl<L: Args> FromArgMatches for Selection<L> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Selection<L>, clap::Error> {
        let source = |arg: &clap::Arg| matches.value_source(arg.get_id().as_str());
        let local_flags = L::augment_args(Command::new("local"));
        let given =
            local_flags.get_arguments().find(|arg| source(arg) == Some(ValueSource::CommandLine));
        let target_flags = Target::augment_args(Command::new("target"));
        let connection =
            target_flags.get_arguments().filter(|arg| !NEUTRAL.contains(&arg.get_id().as_str()));
        Ok(Selection {
            local: L::from_arg_matches(matches)?,
            target: Target::from_arg_matches(matches)?,
            local_flag: given.and_then(clap::Arg::get_long).map(str::to_owned),
            connection: connection.filter_map(source).max(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Selection::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<L: Args> Args for Selection<L> {
    fn augment_args(command: Command) -> Command {
        Target::augment_args(L::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Selection::<L>::augment_args(command)
    }
}
