//! Generates the configuration reference and example files from the table of settings.

use toml::Value;

use crate::settings;

/// What stands above the rows of the table.
const INTRODUCTION: &str = "\
# Configuration

This page is made from the table of settings in `crates/config/src/table.rs`.

The environment variable of a setting is `KVORUM_` followed by its name in capitals, such as
`KVORUM_DATA_DIR` for `data_dir`. It wins over any other variable that the table names.

Flags win over the environment, the environment over the file (`--config FILE` or `KVORUM_CONFIG`),
the file over the defaults. The variables that Kubernetes sets for Services
(`KVORUM_HTTP_PORT=tcp://…`) are ignored.
[kvorum.example.toml](kvorum.example.toml) is a file with all settings.

`kvorum config check` prints every setting with its value and source. It loads the certificates,
secrets, users, JWKS file and master key as the server does, which includes running
`master_key_command`, and exits with 1 if one is unusable. It writes nothing, binds no port and does
not open the data, so it is safe beside a running node. Run it as the node's user.

## Values

| kind | examples | notes |
|---|---|---|
| size | `4096`, `512Mi`, `64 MB`, `1.5GiB` | `M`, `MB`, `Mi` and `MiB` are all powers of 1024 |
| duration | `30`, `500ms`, `5m`, `1h30m`, `7d` | a bare number is in seconds |
| peer list | `a:50051, b:50051,` or `1=http://a:50051 2=http://b:50051` | or a TOML array; `https://` requires TLS |
| file | settings, users, secrets, keys, PEM, JWKS | UTF-8 with or without a BOM, or UTF-16 with one |

## Several nodes on one machine

Each node needs its own `grpc_port` and `http_port`. If `peers` names another node on this machine
and the default `resp_port` or `peer_port` is busy, the node takes the next free port from the default
plus `node_num` - 1, and logs it. The result depends on the start order; a port that you set never moves.

Under `kvorum dev`, node N uses `legacy_json_port` plus N - 1.

## Settings

| setting | default | meaning |
|---|---|---|
";

/// `docs/reference/configuration.md`.
#[must_use]
pub fn markdown() -> String {
    let mut text = String::from(INTRODUCTION);
    for setting in settings() {
        let default = match setting.default {
            "" => "none".to_owned(),
            words if words.contains(' ') => words.to_owned(),
            value => format!("`{value}`"),
        };
        let name = setting.name;
        let aliases = match setting.compat {
            [] => String::new(),
            names => format!(" Also read from `{}`.", names.join("` or `")),
        };
        let help = setting.help;
        text += &format!("| `{name}` | {default} | {help}{aliases} |\n");
    }
    text
}

/// `docs/reference/kvorum.example.toml`: every setting at its default, commented out.
#[must_use]
pub fn example() -> String {
    let mut text = String::from(
        "# Settings of a kvorum node. Each stands here with its default; remove the # to change it.\n\
         # Start the node with `kvorum server --config kvorum.toml`.\n",
    );
    for setting in settings().iter().filter(|setting| !setting.is_only_in_environment()) {
        text.push('\n');
        for line in wrapped(setting.help) {
            text += &format!("# {line}\n");
        }
        let name = setting.name;
        let default = setting.default;
        let bare = default.parse::<u64>().is_ok() || default.parse::<bool>().is_ok();
        if bare {
            text += &format!("#{name} = {default}\n");
        } else if default.contains(' ') || default.contains('{') {
            text += &format!("# Default: {default}.\n#{name} = \"\"\n");
        } else {
            text += &format!("#{name} = \"{default}\"\n");
        }
    }
    text
}

/// A file of these settings, by their names, each under what it means.
#[must_use]
pub fn file_with(values: &[(&str, String)]) -> String {
    let mut text = String::from("# Settings of a kvorum node, for `kvorum server --config`.\n");
    for (name, value) in values {
        let setting = settings().iter().find(|setting| setting.name == *name);
        text.push('\n');
        for line in setting.map_or(Vec::new(), |setting| wrapped(setting.help)) {
            text += &format!("# {line}\n");
        }
        let bare = value.parse::<u64>().is_ok() || value.parse::<bool>().is_ok();
        let value = if bare { value.clone() } else { Value::from(value.as_str()).to_string() };
        text += &format!("{name} = {value}\n");
    }
    text
}

/// A text in lines of at most 96 characters.
fn wrapped(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if line.len() + 1 + word.len() <= 96 => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
