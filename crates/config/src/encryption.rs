//! Settings of encryption at rest.

use kvorum_node::MasterKeySource;

use crate::parse;
use crate::setting::Setting;

pub(crate) static SETTINGS: [Setting; 3] = [
    Setting {
        name: "master_key_file",
        compat: &[],
        help: "A file with the master key from `kvorum key new`. Enables encryption at rest. \
               Previous keys may follow, one per line.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::path(text).and_then(|path| config.set_master_key(MasterKeySource::File(path)))
        },
        show: |config| match &config.master_key {
            Some(MasterKeySource::File(path)) => path.display().to_string(),
            _ => String::new(),
        },
    },
    Setting {
        name: "master_key",
        compat: &[],
        help: "The master key itself. Accepted only from the environment, since others can read \
               flags and configuration files.",
        default: "",
        switch: false,
        apply: |config, text| {
            MasterKeySource::parse(text)
                .and_then(|keys| config.set_master_key(MasterKeySource::Given(keys)))
        },
        show: |config| match &config.master_key {
            Some(MasterKeySource::Given(_)) => "(set)".to_owned(),
            _ => String::new(),
        },
    },
    Setting {
        name: "master_key_command",
        compat: &[],
        help: "A shell command that prints the master key, such as a KMS client. It times out \
               after a minute, and is never displayed because it may contain a password.",
        default: "",
        switch: false,
        apply: |config, text| config.set_master_key(MasterKeySource::Command(text.to_owned())),
        show: |config| match &config.master_key {
            Some(MasterKeySource::Command(_)) => "(set)".to_owned(),
            _ => String::new(),
        },
    },
];
