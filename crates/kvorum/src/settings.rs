//! Flags for a node's settings, generated from the settings table.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, value_parser};
use kvorum_server::config::{Inputs, Setting, settings};

const FILE: &str = "config";
const HEADING: &str = "Settings";

/// Node settings given on the command line.
#[derive(Clone, Debug, Default)]
pub struct SettingFlags {
    flags: Vec<(String, String)>,
    file: Option<PathBuf>,
}

impl SettingFlags {
    /// No flags, but a file.
    #[must_use]
    pub const fn of_file(path: PathBuf) -> SettingFlags {
        SettingFlags { flags: Vec::new(), file: Some(path) }
    }

    /// Parses the flags that `kvorum dev` passes on; nothing if they are not all settings.
    #[must_use]
    pub fn parse(arguments: &[OsString]) -> Option<SettingFlags> {
        let command = SettingFlags::augment_args(Command::new("server").no_binary_name(true));
        SettingFlags::from_arg_matches(&command.try_get_matches_from(arguments).ok()?).ok()
    }

    /// The flags together with the environment of this process.
    #[must_use]
    pub fn given(self) -> Inputs {
        Inputs::from_process(self.flags, self.file)
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let file = Arg::new(FILE)
            .long(FILE)
            .overrides_with(FILE)
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("Configuration file (TOML); flags and environment override it");
        command.arg(file).next_help_heading(HEADING).args(with_flags().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// The settings that have flags: what is secret may not be seen in the list of processes.
fn with_flags() -> impl Iterator<Item = &'static Setting> {
    settings().iter().filter(|setting| !setting.is_secret())
}

/// The flag of a setting. A switch may stand alone or say `=true`, `=false`. Said twice, the last one
/// counts: so a command can be typed again with something added.
fn flag(setting: &'static Setting) -> Arg {
    let default = match setting.default {
        "" => String::new(),
        text => format!(" [default: {text}]"),
    };
    let variables: Vec<String> = setting.environment().collect();
    let help = format!("{}{default} [env: {}]", setting.help, variables.join(", "));
    let arg = Arg::new(setting.name).long(setting.flag()).value_name("VALUE").help(help);
    let arg = arg.overrides_with(setting.name);
    if setting.switch {
        return arg.num_args(0..=1).require_equals(true).default_missing_value("true");
    }
    arg
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, Error> {
        let mut given = SettingFlags::default();
        given.update_from_arg_matches(matches)?;
        Ok(given)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.file = matches.get_one::<PathBuf>(FILE).cloned();
        let value = |setting: &Setting| {
            let text = matches.get_one::<String>(setting.name)?;
            Some((setting.name.to_owned(), text.clone()))
        };
        self.flags = with_flags().filter_map(value).collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: SettingFlags,
    }

    fn flags_of(line: &[&str]) -> Vec<(String, String)> {
        Line::try_parse_from(line).unwrap().settings.flags
    }

    #[test]
    fn every_setting_has_a_flag() {
        for setting in with_flags() {
            let flag = format!("--{}=true", setting.flag());
            let expected = vec![(setting.name.to_owned(), "true".to_owned())];
            assert_eq!(flags_of(&["kvorum", &flag]), expected);
        }
    }

    #[test]
    fn switch_does_not_consume_next_argument() {
        let switch = settings().iter().find(|setting| setting.switch).unwrap();
        let line = ["kvorum", &format!("--{}", switch.flag()), "--grpc-port", "1"];
        let flags = flags_of(&line);
        assert!(flags.contains(&(switch.name.to_owned(), "true".to_owned())));
        assert!(flags.contains(&("grpc_port".to_owned(), "1".to_owned())));
    }

    #[test]
    fn what_is_no_setting_is_wrong_usage() {
        assert!(Line::try_parse_from(["kvorum", "--no-such-setting", "1"]).is_err());
        for secret in ["--jwt-secret", "--cluster-secret", "--master-key", "--master-key-command"] {
            assert!(Line::try_parse_from(["kvorum", secret, "x"]).is_err(), "{secret}");
        }
    }
}
