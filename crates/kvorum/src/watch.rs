//! `kvorum watch`: prints the changes of a key or prefix, one per line.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kvorum_client::{Changes, Event, EventKind, Version, Watch, Watcher};
use kvorum_server::escape;
use serde_json::{Value, json};

use crate::data::bytes;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, Printed, insert_bytes};
use crate::target::Target;

/// A node responds at least every 20 seconds.
const SILENCE: Duration = Duration::from_secs(30);

/// Options of `kvorum watch`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum watch greeting
  kvorum watch --prefix config/ --initial-state
  kvorum watch --prefix orders/ --output json

A line has the kind (put, delete, expire or flush), the key and the value, separated by tabs.
Control characters are escaped; JSON has the exact bytes, and a cursor in the last event of each
response. The watch reconnects by itself, without a gap or a duplicate.")]
pub struct Options {
    /// The key [default: all keys].
    #[arg(value_parser = bytes())]
    key: Option<Bytes>,
    /// Watch the keys with this prefix.
    #[arg(long, value_name = "TEXT", value_parser = bytes(), conflicts_with = "key")]
    prefix: Option<Bytes>,
    /// Begin with the current keys.
    #[arg(long, group = "start")]
    initial_state: bool,
    /// Begin after this version.
    #[arg(long, value_name = "VERSION", group = "start")]
    after_version: Option<Version>,
    /// Resume after the event with this cursor.
    #[arg(long, group = "start", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    cursor: Option<String>,
    /// Omit the values.
    #[arg(long)]
    keys_only: bool,
    /// The keyspace, which must be strong.
    #[arg(long, short, default_value = "default", value_name = "NAME")]
    keyspace: String,
    #[command(flatten)]
    target: Target,
}

impl Options {
    fn watch(&self) -> Watch {
        let prefix = || Watch::prefix(self.prefix.clone().unwrap_or_default());
        let watch = self.key.clone().map_or_else(prefix, Watch::key);
        let watch = if self.keys_only { watch.header_only() } else { watch };
        match (&self.cursor, self.after_version) {
            (Some(cursor), _) => watch.cursor(cursor),
            (_, Some(version)) => watch.after_version(version),
            _ if self.initial_state => watch.initial_state(),
            _ => watch,
        }
    }
}

/// Runs `kvorum watch` until it is interrupted or its output is closed.
///
/// # Errors
/// The error that ended the watch.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect_to(&options.keyspace)?;
    let mut watcher = runtime.block_on(client.watch(options.watch())).map_err(Failure::from)?;
    loop {
        let changes = runtime.block_on(next(&mut watcher)).map_err(Failure::from)?;
        let text = lines(&changes, options.target.output);
        if output::write(text.as_bytes())? == Printed::Unread {
            return Ok(Exit::Ok);
        }
    }
}

/// The next response, with a warning if the client takes long to reconnect.
async fn next(watcher: &mut Watcher) -> Result<Changes, kvorum_client::Error> {
    if let Ok(changes) = tokio::time::timeout(SILENCE, watcher.next()).await {
        return changes;
    }
    output::complain("no endpoint answers; the watch resumes when one does");
    watcher.next().await
}

fn lines(Changes { events, cursor }: &Changes, format: Format) -> String {
    let line = |(at, event): (usize, &Event)| match format {
        Format::Text => format!("{}\n", text(event)),
        Format::Json => {
            let cursor = cursor.as_deref().filter(|_| at + 1 == events.len());
            format!("{}\n", document(event, cursor))
        }
    };
    events.iter().enumerate().map(line).collect()
}

/// Escaped in a pipe too, or a value could forge an event.
fn text(event: &Event) -> String {
    let key = escape::field(&event.key);
    match &event.kind {
        EventKind::Put { value: Some(value), .. } => {
            format!("put\t{key}\t{}", escape::field(value))
        }
        EventKind::Put { value_type, .. } if value_type.is_collection() => {
            format!("put\t{key}\t({})", value_type.name())
        }
        EventKind::Put { .. } => format!("put\t{key}"),
        EventKind::Delete => format!("delete\t{key}"),
        EventKind::Expire => format!("expire\t{key}"),
        EventKind::Flush { first_slot, last_slot } => {
            format!("flush\tslots {first_slot}-{last_slot}")
        }
    }
}

fn document(event: &Event, cursor: Option<&str>) -> Value {
    let mut document = match &event.kind {
        EventKind::Put { value_type, expires_at_ms, tag, .. } => json!({
            "kind": "put",
            "type": value_type.name(),
            "expires_at_ms": expires_at_ms,
            "tag": tag,
        }),
        EventKind::Delete => json!({"kind": "delete"}),
        EventKind::Expire => json!({"kind": "expire"}),
        EventKind::Flush { first_slot, last_slot } => {
            json!({"kind": "flush", "first_slot": first_slot, "last_slot": last_slot})
        }
    };
    insert_bytes(&mut document, "version", event.version.to_string().as_bytes());
    if !matches!(event.kind, EventKind::Flush { .. }) {
        insert_bytes(&mut document, "key", &event.key);
    }
    if let EventKind::Put { value: Some(value), .. } = &event.kind {
        insert_bytes(&mut document, "value", value);
    }
    if let Some(cursor) = cursor {
        insert_bytes(&mut document, "cursor", cursor.as_bytes());
    }
    document
}
