//! Logging settings.

use crate::Setting;
use crate::parse::{self, LOG_FORMATS, LOG_LEVELS};

/// The settings, in documentation order.
pub(crate) static SETTINGS: [Setting; 3] = [
    Setting {
        name: "log_level",
        compat: &[],
        help: "The minimum log level: `error`, `warn`, `info`, `debug` or `trace`.",
        default: "info, or debug with `debug_log`",
        switch: false,
        apply: |config, text| {
            parse::choice(text, &LOG_LEVELS).map(|level| config.log_level = Some(level))
        },
        show: |config| config.logging().0.to_string().to_ascii_lowercase(),
    },
    Setting {
        name: "log_format",
        compat: &[],
        help: "The log format: `text` or `json`.",
        default: "text",
        switch: false,
        apply: |config, text| {
            parse::choice(text, &LOG_FORMATS).map(|format| config.log_format = format)
        },
        show: |config| parse::name_of(&config.log_format, &LOG_FORMATS),
    },
    Setting {
        name: "debug_log",
        compat: &["DEBUG_LOG"],
        help: "Logs debugging messages unless `log_level` says otherwise.",
        default: "false",
        switch: true,
        apply: |config, text| parse::flag(text).map(|on| config.debug_log = on),
        show: |config| config.debug_log.to_string(),
    },
];
