//! Fuzz entry point for configuration files (`fuzz/README.md`). A test replays its corpus.

use std::path::Path;

use crate::load::settings_in;
use crate::{Config, Inputs, settings as all};

/// Settings that read the file they name, which may be any device.
const READING: [&str; 2] = ["cluster_secret_file", "jwt_secret_file"];

/// Reads the file of a configuration. One that is in force can be shown, and what is shown of a setting
/// can be set again.
///
/// # Panics
/// If it cannot, or means something else.
pub fn settings(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let mut flags = match settings_in(Path::new("kvorum.toml"), text) {
        Ok(settings) => settings,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    flags.retain(|(name, _)| !READING.contains(&name.as_str()));
    let config = match Config::load(&Inputs { flags, ..Inputs::default() }) {
        Ok(config) => config,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    assert!(config.report().lines().count() >= 3 * all().len());
    let _ = config.node_options();
    for setting in all().iter().filter(|setting| !setting.is_secret()) {
        let name = setting.name;
        let shown = (setting.show)(&config);
        if !shown.is_empty() && !READING.contains(&name) {
            let mut other = Config::defaults();
            assert_eq!((setting.apply)(&mut other, &shown), Ok(()), "{name}: {shown:?}");
            assert_eq!((setting.show)(&other), shown, "{name}");
        }
    }
}

#[cfg(test)]
#[test]
fn the_corpus_of_configurations_holds() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/config");
    let files = std::fs::read_dir(corpus).unwrap();
    let inputs = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
    assert!(inputs.map(|input| settings(&input)).count() > 0);
}
