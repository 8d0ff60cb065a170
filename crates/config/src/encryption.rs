//! The settings of the key that encrypts what a node stores.

use kvorum_node::MasterKeySource;

use crate::parse;
use crate::setting::Setting;

pub(crate) static SETTINGS: [Setting; 3] = [
    Setting {
        name: "master_key_file",
        compat: &[],
        help: "A file that holds the master key, as `kvorum key new` prints it: the data of this node \
               is encrypted. Former keys may follow it, one per line.",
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
        help: "The master key itself, instead of a file. In the environment only: flags and files of \
               settings are read by others.",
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
        help: "A command of the shell that prints the master key, instead of a file: the client of a \
               key service, for instance. It has a minute, and is never shown: it may name a password.",
        default: "",
        switch: false,
        apply: |config, text| config.set_master_key(MasterKeySource::Command(text.to_owned())),
        show: |config| match &config.master_key {
            Some(MasterKeySource::Command(_)) => "(set)".to_owned(),
            _ => String::new(),
        },
    },
];
