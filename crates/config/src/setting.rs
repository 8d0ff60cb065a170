//! The definition of a setting.

use crate::Config;

/// A setting: its names, its help, and its accessors on a [`Config`].
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its name in the file; the flag has dashes for underscores, the environment `KVORUM_` and
    /// capitals.
    pub name: &'static str,
    /// Other names in the environment, which weigh less; the first one that is set counts.
    pub compat: &'static [&'static str],
    /// What it means, in a sentence or two.
    pub help: &'static str,
    /// What it is when nobody says, in words where it depends on others.
    pub default: &'static str,
    /// Whether the flag stands alone, without a value.
    pub switch: bool,
    /// Puts a text into the configuration.
    pub(crate) apply: fn(&mut Config, &str) -> Result<(), String>,
    /// The value in force, as text.
    pub(crate) show: fn(&Config) -> String,
}

impl Setting {
    /// The long flag, without its dashes in front.
    #[must_use]
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// Whether its value must not be shown to anybody.
    #[must_use]
    pub fn is_secret(&self) -> bool {
        self.name.ends_with("_secret")
            || self.name == "master_key_command"
            || self.is_only_in_environment()
    }

    /// Whether neither a flag nor the file may give it: every process of the machine can read the one,
    /// and too many people the other.
    #[must_use]
    pub fn is_only_in_environment(&self) -> bool {
        self.name == "master_key"
    }

    /// The names in the environment, the strongest first.
    pub fn environment(&self) -> impl Iterator<Item = String> + use<> {
        let own = format!("KVORUM_{}", self.name.to_ascii_uppercase());
        std::iter::once(own).chain(self.compat.iter().map(|name| (*name).to_owned()))
    }
}
