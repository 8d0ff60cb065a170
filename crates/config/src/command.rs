//! Reconstructs a node's command line, optionally with changed settings.

use crate::{Inputs, settings};

impl Inputs {
    /// The arguments of `kvorum server` that say the same as flags, environment and file together, but
    /// for these settings, which have other values. What is secret must come from the environment again
    /// ([`Inputs::secrets`]).
    #[must_use]
    pub fn command_line(&self, program: &str, instead: &[(&'static str, String)]) -> String {
        let mut line = vec![quoted(program), "server".to_owned()];
        if let Some(file) = self.config_file() {
            line.push(format!("--config {}", quoted(&file.display().to_string())));
        }
        for setting in settings().iter().filter(|setting| !setting.is_secret()) {
            let changed = instead.iter().find(|(name, _)| *name == setting.name);
            let value = changed.map(|(_, value)| value.clone()).or_else(|| self.said(setting));
            line.extend(value.filter(|value| !value.is_empty()).map(|value| {
                match (setting.switch, value.as_str()) {
                    (true, "true") => format!("--{}", setting.flag()),
                    (true, _) => format!("--{}={}", setting.flag(), quoted(&value)),
                    (false, _) => format!("--{} {}", setting.flag(), quoted(&value)),
                }
            }));
        }
        line.join(" ")
    }
}

/// A word as a shell reads it.
#[must_use]
pub fn quoted(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:,=@%+".contains(&byte);
    match !word.is_empty() && word.bytes().all(plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebuilds_arguments_from_inputs_with_overrides() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let given = Inputs {
            flags: vec![pair("resp_port", "7001"), pair("insecure", "true")],
            environment: vec![
                pair("KVORUM_DATA_DIR", "/srv/my data"),
                pair("KVORUM_RESP_PORT", "1"),
                pair("KVORUM_CLUSTER_SECRET", "do not tell"),
                pair("NODE_NUM", "2"),
            ],
            file: Some("kvorum.toml".into()),
            memory_limit: None,
            physical_memory: None,
        };
        assert_eq!(
            given.command_line("kvorum", &[("resp_port", "7002".to_owned())]),
            "kvorum server --config kvorum.toml --node-num 2 --data-dir '/srv/my data' --insecure \
             --resp-port 7002"
        );
        assert_eq!(given.secrets(), ["KVORUM_CLUSTER_SECRET"]);
    }

    #[test]
    fn quotes_survive_a_shell() {
        assert_eq!(quoted("1=db1:50051,2=db2:50051"), "1=db1:50051,2=db2:50051");
        assert_eq!(quoted(""), "''");
        assert_eq!(quoted("it's $HOME"), r"'it'\''s $HOME'");
    }
}
