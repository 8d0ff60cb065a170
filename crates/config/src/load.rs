//! Loads a configuration from flags, environment and file.

use std::fmt;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use kvorum_core::text;

use crate::{Config, ConfigError, Setting, settings};

/// The prefix of our own names in the environment.
const PREFIX: &str = "KVORUM_";
/// The name in the environment that names the file.
const FILE: &str = "KVORUM_CONFIG";
/// If this is set, small values are laid out like large ones. It is for tests, and no setting.
pub(crate) const TINY_PAGES: &str = "KVORUM_TEST_TINY_PAGES";
/// What other commands of the program read from the environment: no settings of a node, but no
/// mistakes either.
const OF_COMMANDS: [&str; 6] = [
    "KVORUM_BACKUP_KEY_FILE",
    "KVORUM_ENDPOINT",
    "KVORUM_USER",
    "KVORUM_PASSWORD_FILE",
    "KVORUM_TOKEN",
    "KVORUM_TOKEN_FILE",
];

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Nobody said anything.
    Default,
    /// The configuration file.
    File(PathBuf),
    /// The environment, under this name.
    Environment(String),
    /// A flag of the command line.
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File(path) => write!(f, "file {}", path.display()),
            Source::Environment(name) => write!(f, "environment {name}"),
            Source::Flag(flag) => write!(f, "flag --{flag}"),
        }
    }
}

/// The unparsed inputs of a [`Config`].
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// Values of flags by the names of their settings.
    pub flags: Vec<(String, String)>,
    /// The environment.
    pub environment: Vec<(String, String)>,
    /// The file of `--config`; otherwise the environment may name one.
    pub file: Option<PathBuf>,
    /// The memory limit of the process's cgroup, in bytes.
    pub memory_limit: Option<u64>,
    /// The memory of the machine, in bytes.
    pub physical_memory: Option<u64>,
}

impl Inputs {
    /// Flags and file of a command line, together with the environment and limit of this process.
    #[must_use]
    pub fn from_process(flags: Vec<(String, String)>, file: Option<PathBuf>) -> Inputs {
        let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
        let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Inputs {
            flags,
            environment: environment.collect(),
            file,
            memory_limit: crate::memory::cgroup_limit(),
            physical_memory: crate::memory::physical(),
        }
    }

    /// The file of settings, whoever named it.
    pub(crate) fn config_file(&self) -> Option<PathBuf> {
        let variable = || self.variable(FILE).filter(|path| !path.is_empty()).map(PathBuf::from);
        self.file.clone().or_else(variable)
    }

    /// What a flag or the environment says of a setting.
    pub(crate) fn said(&self, setting: &Setting) -> Option<String> {
        self.flag(setting)
            .or_else(|| self.environment_of(setting))
            .map(|(text, _)| text.trim().to_owned())
    }

    /// The unparsed value of a setting, from a flag, the environment or a readable file.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<String> {
        self.said(settings().iter().find(|setting| setting.name == name)?).or_else(|| {
            let mut values = read_file(&self.config_file()?).ok()?.into_iter();
            values.find(|(known, _)| known == name).map(|(_, text)| text)
        })
    }

    /// The names in the environment that give secrets, which no command line may show.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        let secret = settings().iter().filter(|setting| setting.is_secret());
        let named = secret.filter_map(|setting| match self.environment_of(setting)?.1 {
            Source::Environment(name) => Some(name),
            _ => None,
        });
        named.collect()
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let found = self.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    fn flag(&self, setting: &Setting) -> Option<(String, Source)> {
        let given = self.flags.iter().rfind(|(name, _)| name == setting.name);
        given.map(|(_, text)| (text.clone(), Source::Flag(setting.flag())))
    }

    /// The strongest name of a setting in the environment. An empty value counts as none, as
    /// compose files and shells produce them for variables that are not set.
    fn environment_of(&self, setting: &Setting) -> Option<(String, Source)> {
        let mut names = setting.environment();
        names.find_map(|name| {
            let text = self
                .variable(&name)
                .filter(|text| !text.is_empty() && !is_service_link(&name, text))?;
            Some((text.to_owned(), Source::Environment(name)))
        })
    }

    /// Names with our prefix that are no settings. They get a warning.
    fn unknown_variables(&self) -> Vec<String> {
        let known = |name: &str| {
            [FILE, TINY_PAGES].contains(&name)
                || OF_COMMANDS.contains(&name)
                || settings().iter().any(|one| one.environment().any(|own| own == name))
        };
        let names = self
            .environment
            .iter()
            .filter(|(name, text)| !is_service_link(name, text))
            .map(|(name, _)| name);
        names.filter(|name| name.starts_with(PREFIX) && !known(name)).cloned().collect()
    }
}

impl Config {
    /// Puts the configuration together and checks it.
    ///
    /// # Errors
    /// [`ConfigError`] in one sentence.
    pub fn load(given: &Inputs) -> Result<Config, ConfigError> {
        for (name, _) in &given.flags {
            if !settings().iter().any(|setting| setting.name == name) {
                let source_of_it = Source::Flag(name.replace('_', "-"));
                return Err(ConfigError::Unknown { name: name.clone(), source_of_it });
            }
        }
        let file = given.config_file();
        let from_file = file.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let mut config = Config::defaults();
        for limit in given.memory_limit.into_iter().chain(given.physical_memory) {
            config.fit_defaults(limit);
        }
        config.host_name = given.variable("HOSTNAME").map(str::to_owned);
        config.tiny_pages = given.variable(TINY_PAGES).is_some();
        config.unknown = given.unknown_variables();
        let mut sources = Vec::with_capacity(settings().len());
        for setting in settings() {
            let in_file = || {
                let (_, text) = from_file.iter().find(|(name, _)| name == setting.name)?;
                Some((text.clone(), Source::File(file.clone()?)))
            };
            let strongest =
                given.flag(setting).or_else(|| given.environment_of(setting)).or_else(in_file);
            sources.push(match strongest {
                None => Source::Default,
                Some((text, source_of_it)) => {
                    (setting.apply)(&mut config, text.trim()).map_err(|why| {
                        let source_of_it = source_of_it.clone();
                        let text = showable(setting, text);
                        ConfigError::Impossible { name: setting.name, text, source_of_it, why }
                    })?;
                    source_of_it
                }
            });
        }
        let is_default = |name| {
            let mut all = settings().iter().zip(&sources);
            all.any(|(setting, source)| setting.name == name && matches!(source, Source::Default))
        };
        if is_default("index_limit") && config.engine == kvorum_node::EngineKind::Log {
            config.grow_index_limit(given.memory_limit, given.physical_memory.unwrap_or(0));
        }
        if is_default("request_memory") {
            config.request_memory = config.request_memory.max(8 * config.max_strong_value());
            for limit in given.memory_limit.into_iter().chain(given.physical_memory) {
                config.fit_request_memory(limit);
            }
        }
        config.sources = sources;
        config.check()?;
        Ok(config)
    }
}

/// Whether Kubernetes set this variable for a Service, or Docker for a link. A Service named
/// `kvorum-http` gives `KVORUM_HTTP_PORT=tcp://10.0.0.1:8001`, which is not our setting.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = value.split_once("://").is_some_and(|(scheme, address)| {
        matches!(scheme, "tcp" | "udp" | "sctp") && address.parse::<SocketAddr>().is_ok()
    });
    let is_numbered =
        name.rsplit_once("_PORT_").is_some_and(|(_, rest)| rest.starts_with(char::is_numeric));
    (name.ends_with("_PORT") && is_url)
        || is_numbered
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
}

/// A value in an error.
fn showable(setting: &Setting, text: String) -> String {
    if setting.is_secret() { "(hidden)".to_owned() } else { text }
}

/// The settings of a file, as texts.
fn read_file(path: &Path) -> Result<Vec<(String, String)>, ConfigError> {
    let text = File::open(path).and_then(text::read).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        why: error.to_string(),
    })?;
    settings_in(path, &text)
}

/// The settings in the text of a file.
pub(crate) fn settings_in(path: &Path, text: &str) -> Result<Vec<(String, String)>, ConfigError> {
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        ConfigError::Syntax {
            path: path.to_owned(),
            line: before.map_or(0, |before| before.matches('\n').count()) + 1,
            why: error.message().to_owned()
                + text::lookalike_hint(text, before.map_or(0, str::len)),
        }
    })?;
    table.into_iter().map(|(name, value)| setting_of(path, name, &value)).collect()
}

fn setting_of(
    path: &Path,
    name: String,
    value: &toml::Value,
) -> Result<(String, String), ConfigError> {
    let source_of_it = Source::File(path.to_owned());
    let Some(setting) = settings().iter().find(|setting| setting.name == name) else {
        return Err(ConfigError::Unknown { name, source_of_it });
    };
    match text_of(value) {
        Some(_) if setting.is_only_in_environment() => Err(ConfigError::Impossible {
            name: setting.name,
            text: "(hidden)".to_owned(),
            source_of_it,
            why: format!("only the environment may hold it; see {name}_file"),
        }),
        Some(text) => Ok((name, text)),
        None => Err(ConfigError::Impossible {
            name: setting.name,
            text: showable(setting, value.to_string()),
            source_of_it,
            why: "expected a string, a number, a boolean or a list of strings".to_owned(),
        }),
    }
}

/// A value as the text that stands for it in the environment.
fn text_of(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(on) => Some(on.to_string()),
        toml::Value::Array(items) => {
            let texts: Option<Vec<String>> =
                items.iter().map(|item| item.as_str().map(str::to_owned)).collect();
            texts.map(|texts| texts.join(","))
        }
        toml::Value::Table(_) | toml::Value::Datetime(_) => None,
    }
}
