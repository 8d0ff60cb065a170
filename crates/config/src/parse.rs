//! Parsing and formatting of setting values.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use http::Uri;
use kvorum_core::{Mode, NodeId, text};
use kvorum_node::{
    BootstrapPolicy, EngineKind, MAX_DEFAULT_PARTITIONS, PeerAddress, ProofSync, Secret, WalSync,
};

/// The number of a node that is told none.
pub const FIRST_NODE: NodeId = match NodeId::new(1) {
    Some(id) => id,
    None => unreachable!(),
};

/// The log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl From<LogLevel> for tracing::Level {
    fn from(level: LogLevel) -> tracing::Level {
        match level {
            LogLevel::Error => tracing::Level::ERROR,
            LogLevel::Warn => tracing::Level::WARN,
            LogLevel::Info => tracing::Level::INFO,
            LogLevel::Debug => tracing::Level::DEBUG,
            LogLevel::Trace => tracing::Level::TRACE,
        }
    }
}

/// The names of the log levels.
pub const LOG_LEVELS: [(&str, LogLevel); 5] = [
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// The names of the log formats.
pub const LOG_FORMATS: [(&str, LogFormat); 2] =
    [("text", LogFormat::Text), ("json", LogFormat::Json)];

/// The names of the modes of keyspaces.
pub const MODES: [(&str, Mode); 2] = [("strong", Mode::Strong), ("eventual", Mode::Eventual)];

/// The names of the places where the log is synced.
pub const WAL_SYNCS: [(&str, WalSync); 3] =
    [("auto", WalSync::Auto), ("inline", WalSync::Inline), ("thread", WalSync::Thread)];

/// The names of what can hold the index.
pub const ENGINES: [(&str, EngineKind); 4] = [
    ("log", EngineKind::Log),
    ("redb", EngineKind::Redb),
    ("fjall", EngineKind::Fjall),
    ("sqlite", EngineKind::Sqlite),
];

/// A parsed value, or a description of the expected input.
type Parsed<T> = Result<T, String>;

pub fn node_num(text: &str) -> Parsed<NodeId> {
    let id = text.parse().ok().and_then(NodeId::new);
    id.ok_or_else(|| format!("a node's number lies between 1 and {}", NodeId::MAX))
}

pub fn word(text: &str) -> Parsed<String> {
    let good = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=63).contains(&text.len()) && text.chars().all(good) {
        Ok(text.to_owned())
    } else {
        Err("a name has 1 to 63 letters, digits, dashes, underscores and dots".to_owned())
    }
}

pub fn path(text: &str) -> Parsed<PathBuf> {
    if text.is_empty() { Err("the path must not be empty".to_owned()) } else { Ok(text.into()) }
}

pub fn address(text: &str) -> Parsed<IpAddr> {
    if text.eq_ignore_ascii_case("localhost") {
        return Ok(Ipv4Addr::LOCALHOST.into());
    }
    let why = "localhost or an IP address without a port, such as 0.0.0.0, is needed";
    unbracketed(text).parse().map_err(|_| why.to_owned())
}

/// IPv6 addresses are often written in brackets.
fn unbracketed(text: &str) -> &str {
    text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text)
}

pub fn host(text: &str) -> Parsed<String> {
    let text = unbracketed(text);
    let good = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    if (1..=253).contains(&text.len()) && text.chars().all(good) {
        Ok(text.to_owned())
    } else {
        Err("a host name or an address without a port is needed".to_owned())
    }
}

pub fn port(text: &str) -> Parsed<u16> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| "a port is a number from 1 to 65535".to_owned())
}

pub fn flag(text: &str) -> Parsed<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

pub const PROOF_SYNCS: [(&str, ProofSync); 3] =
    [("auto", ProofSync::Auto), ("true", ProofSync::Always), ("false", ProofSync::Never)];

/// `auto`, or a [`flag`] in any of its spellings.
pub fn proof_sync(text: &str) -> Parsed<ProofSync> {
    choice(&flag(text).map_or_else(|_| text.to_owned(), |on| on.to_string()), &PROOF_SYNCS)
}

/// A list of nodes; empty for none.
pub fn peers(text: &str) -> Parsed<Vec<PeerAddress>> {
    if text.trim().is_empty() { Ok(Vec::new()) } else { PeerAddress::parse_list(text) }
}

pub fn number<T: TryFrom<u64>>(text: &str, least: u64, most: u64) -> Parsed<T> {
    let number = text.parse().ok().filter(|number| (least..=most).contains(number));
    let number = number.and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| format!("a number from {least} to {most} is needed"))
}

pub fn partitions(text: &str) -> Parsed<u16> {
    let valid = |count: &u16| count.is_power_of_two() && *count <= MAX_DEFAULT_PARTITIONS;
    let count = text.parse().ok().filter(valid);
    count.ok_or_else(|| format!("a power of two from 1 to {MAX_DEFAULT_PARTITIONS} is needed"))
}

/// A share of a whole.
pub fn ratio(text: &str) -> Parsed<f64> {
    let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| "a number from 0 to 1, such as 0.01, is needed".to_owned())
}

/// The address of a server.
pub fn server(text: &str) -> Parsed<Uri> {
    let uri = text.parse().ok().filter(|uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
    });
    let uri = uri.ok_or("an address that begins with http:// or https:// is needed")?;
    // It is shown and logged.
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("the URL must not contain a user or password".to_owned());
    }
    Ok(uri)
}

/// A number of bytes, with a unit or without one.
///
/// # Errors
/// If the text is no size or is out of range.
pub fn bytes(text: &str, least: u64, most: u64) -> Parsed<u64> {
    size(text).filter(|size| (least..=most).contains(size)).ok_or_else(|| {
        let least = in_units(least);
        let most = in_units(most);
        format!("a size from {least} to {most}, such as 64MiB, is needed")
    })
}

/// Every unit is a power of 1024, while `ByteSize` reads `MB` as a power of 1000.
fn size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_suffix('b').unwrap_or(&text).trim_end();
    if text.contains('b') {
        return None;
    }
    let binary = if text.ends_with(['k', 'm', 'g', 't', 'p', 'e']) { "i" } else { "" };
    let ByteSize(size) = format!("{text}{binary}").parse().ok()?;
    // Zero often means unlimited, so a fraction must not be rounded down to it.
    (size > 0 || !text.contains(|c| matches!(c, '1'..='9'))).then_some(size)
}

/// A number of bytes in the largest unit that keeps it whole.
pub fn in_units(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let whole = units.iter().find(|(shift, _)| bytes > 0 && bytes.is_multiple_of(1 << shift));
    match whole {
        Some((shift, unit)) => format!("{}{unit}", bytes >> shift),
        None => bytes.to_string(),
    }
}

/// A duration up to a day, or 0.
pub fn seconds_or_never(text: &str) -> Parsed<Duration> {
    seconds_between(0.0, 0.0, text).or_else(|_| seconds_between(0.001, 86_400.0, text))
}

/// Zero, or long enough to outlast a restart.
pub fn evict_after(text: &str) -> Parsed<Duration> {
    let span =
        seconds_between(0.0, 0.0, text).or_else(|_| seconds_between(10.0, 31_536_000.0, text));
    span.map_err(|_| "a duration from 10s to 365d, or 0 for never, is needed".to_owned())
}

/// Zero, or long enough to outlast an election.
pub fn users_max_staleness(text: &str) -> Parsed<Duration> {
    let span =
        seconds_between(0.0, 0.0, text).or_else(|_| seconds_between(5.0, 31_536_000.0, text));
    span.map_err(|_| "a duration from 5s to 365d, or 0 for no limit, is needed".to_owned())
}

/// The seconds between two probes.
pub fn interval(text: &str) -> Parsed<Duration> {
    seconds_between(0.1, 10.0, text)
}

/// How many seconds deletions are kept: longer than any request may take.
pub fn gc_lag(text: &str) -> Parsed<Duration> {
    seconds_between(31.0, 2_592_000.0, text)
}

/// The seconds between two attempts to end them.
pub fn gc_interval(text: &str) -> Parsed<Duration> {
    seconds_between(1.0, 86_400.0, text)
}

/// A duration within limits; a bare number is in seconds.
pub fn seconds_between(least: f64, most: f64, text: &str) -> Parsed<Duration> {
    let seconds: Option<f64> = text.strip_suffix('s').unwrap_or(text).parse().ok();
    let seconds = seconds.or_else(|| crate::duration::parse(text).map(|span| span.as_secs_f64()));
    let span = seconds.filter(|seconds| (least..=most).contains(seconds));
    let span = span.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    span.ok_or_else(|| {
        format!(
            "a number of seconds from {least} to {most} is needed, bare or with ms, s, m, h or d"
        )
    })
}

/// A name as tokens use them: a word, or an address.
pub fn word_or_address(text: &str) -> Parsed<String> {
    let fits = (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    fits.then(|| text.to_owned()).ok_or_else(|| "1 to 255 visible characters are needed".to_owned())
}

/// A secret.
pub fn secret(text: &str) -> Parsed<Secret> {
    // A BOM is not part of the secret, unless the secret is long enough only with it.
    let mut forms = [text::trim(text), text].into_iter();
    let secret = forms.find_map(|form| Secret::new(form.as_bytes().to_vec().into()));
    secret.ok_or_else(|| format!("the secret must have at least {} bytes", Secret::LEAST_BYTES))
}

/// The secret that a file holds.
pub fn secret_in(path: &str) -> Parsed<Secret> {
    let text = File::open(path)
        .and_then(text::read_with_bom)
        .map_err(|why| format!("it cannot be read: {why}"))?;
    secret(text.trim())
}

/// One of a few names.
pub fn choice<T: Copy>(text: &str, names: &[(&str, T)]) -> Parsed<T> {
    let found = names.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = names.iter().map(|(name, _)| *name).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// The name of a value among a few.
pub fn name_of<T: PartialEq>(value: &T, names: &[(&'static str, T)]) -> String {
    let found = names.iter().find(|(_, named)| named == value);
    found.map_or_else(String::new, |(name, _)| (*name).to_owned())
}

/// A list of nodes as [`peers`] reads it.
pub fn list(peers: &[PeerAddress]) -> String {
    peers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// The values of `bootstrap` other than a time.
pub const BOOTSTRAP_POLICIES: [(&str, Option<BootstrapPolicy>); 3] = [
    ("local", None),
    ("marker", Some(BootstrapPolicy::Marker)),
    ("always", Some(BootstrapPolicy::Always)),
];

pub fn bootstrap(text: &str) -> Parsed<Option<BootstrapPolicy>> {
    choice(text, &BOOTSTRAP_POLICIES).or_else(|_| {
        let time = text.parse::<jiff::Timestamp>().ok();
        let end_ms = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
        let expected = "expected local, marker, always or a time like 2027-03-01T14:30:00Z";
        end_ms.map(|ms| Some(BootstrapPolicy::Until(ms))).ok_or_else(|| expected.to_owned())
    })
}
