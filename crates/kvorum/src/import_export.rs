//! What `import` and `export` have in common: the connection, and the report of progress and skipped keys.

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use kvorum_client::{Client, Consistency};
use kvorum_core::{Consistency as Level, with_default_port};
use kvorum_migrate::{Cluster, Error, Event};
use kvorum_server::escape;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::dev::ports::NodePorts;
use crate::exit::{Exit, Failure, Unreachable, WrongUsage};
use crate::output::{self, Format};
use crate::target::Target;
use crate::tls;

/// The most bytes of a key that a line of text shows.
const SHOWN_KEY_BYTES: usize = 200;

/// The connection flags.
#[derive(Args, Debug)]
pub struct Connection {
    /// Comma-separated addresses (host or host:port) of the Redis ports, which collections need
    /// [default: those that the nodes advertise]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    resp_endpoint: Vec<String>,
    #[command(flatten)]
    pub target: Target,
}

impl Connection {
    /// The cluster, and the runtime it lives in.
    ///
    /// # Errors
    /// The flags are wrong, or no node answers.
    pub fn open(&self, level: Option<Level>) -> anyhow::Result<(Cluster, Runtime)> {
        let (client, runtime) = self.target.connect()?;
        let files = self.target.endpoints(true)?.tls;
        let tls = files.map(|files| tls::open(&files, &[])).transpose()?;
        let (consistency, locality) = level.map(Consistency::with_locality).unzip();
        let options = kvorum_client::Options { consistency, ..client.options().clone() };
        let cluster = runtime.block_on(async {
            let client = Client::new(options)?;
            let complete = |address: &String| with_default_port(address, NodePorts::BASE.resp);
            let addresses = self.resp_endpoint.iter().map(complete).collect();
            Cluster::connect(client, locality.unwrap_or_default(), addresses, tls).await
        });
        Ok((cluster.map_err(classify)?, runtime))
    }
}

/// The error as one whose exit code [`Exit::of`] knows.
pub fn classify(error: Error) -> anyhow::Error {
    match error {
        Error::Usage(text) => WrongUsage(text).into(),
        Error::Request(error) => Failure::from(error).into(),
        error if error.is_transient() => Unreachable(error.to_string()).into(),
        error => error.into(),
    }
}

/// Counts keys, shows the progress on a terminal, and names what is skipped.
pub struct Report {
    /// `imported` or `exported`.
    verb: &'static str,
    format: Format,
    /// Standard output carries the data, so the report goes to standard error.
    stdout_is_taken: bool,
    bar: ProgressBar,
    /// Added to the counts of a run that fails.
    advice: &'static str,
    copied: u64,
    unchanged: u64,
    expired: u64,
    skipped: u64,
}

impl Report {
    /// A report on `total` keys, if that is known.
    pub fn new(
        verb: &'static str,
        format: Format,
        total: Option<u64>,
        stdout_is_taken: bool,
    ) -> Report {
        let target = if stdout_is_taken {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr()
        };
        let bar = ProgressBar::with_draw_target(total, target);
        let template = if total.is_some() { "[{bar:40}] {percent}%" } else { "{human_pos} keys" };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Report {
            verb,
            format,
            stdout_is_taken,
            bar,
            advice: "",
            copied: 0,
            unchanged: 0,
            expired: 0,
            skipped: 0,
        }
    }

    /// The report of a command whose work is not lost if it fails.
    pub fn resumable(self) -> Report {
        Report { advice: "; a rerun continues", ..self }
    }

    /// Takes note of an event.
    pub fn note(&mut self, event: Event<'_>) {
        let is_key = !matches!(
            event,
            Event::SkippedLibrary { .. }
                | Event::SkippedModuleData(_)
                | Event::SkippedIdmpState { .. }
        );
        self.bar.inc(u64::from(is_key));
        match event {
            Event::Copied => self.copied += 1,
            Event::Unchanged => self.unchanged += 1,
            Event::Expired => self.expired += 1,
            Event::SkippedKey { keyspace, key, reason } => {
                self.skip_of_key("key", keyspace, key, reason);
            }
            Event::SkippedIdmpState { keyspace, key } => {
                let reason = "XCFGSET limits and idempotent ids are not copied";
                self.skip_of_key("the IDMP state of stream", keyspace, key, reason);
            }
            Event::SkippedModuleData(module) => {
                let reason = "kvorum has no Redis modules";
                let document = json!({ "module": module, "reason": reason });
                self.skip(&format!("the data of module {module}: {reason}"), &document);
            }
            Event::SkippedLibrary { name, reason } => {
                let mut document = json!({ "reason": reason });
                output::insert_bytes(&mut document, "library", name);
                self.skip(&format!("library {}: {reason}", escape::field(name)), &document);
            }
        }
    }

    /// Prints the counts, or adds them to the error that ended the run.
    ///
    /// # Errors
    /// That of `outcome`, or of standard output.
    pub fn finish(self, outcome: anyhow::Result<()>) -> anyhow::Result<Exit> {
        let remaining = self.bar.length().map(|total| total.saturating_sub(self.bar.position()));
        self.bar.finish_and_clear();
        let Report { verb, advice, copied, unchanged, expired, skipped, .. } = self;
        let keys = if copied == 1 { "key" } else { "keys" };
        let mut text = format!("{verb} {copied} {keys}, skipped {skipped}");
        let mut document = json!({ verb: copied, "skipped": skipped, "expired": expired });
        if unchanged > 0 {
            text.push_str(&format!("; {unchanged} had been {verb} before"));
            if let Some(counts) = document.as_object_mut() {
                counts.insert("unchanged".to_owned(), unchanged.into());
            }
        }
        if expired > 0 {
            text.push_str(&format!("; {expired} had expired or been deleted"));
        }
        match outcome {
            Err(error) if copied + unchanged + skipped == 0 => return Err(error),
            Err(error) => {
                text.extend(remaining.map(|keys| format!("; {keys} remain")));
                return Err(error.context(format!("incomplete ({text}{advice})")));
            }
            Ok(()) => {}
        }
        self.print(&text, &document)?;
        Ok(if skipped == 0 { Exit::Ok } else { Exit::Failed })
    }

    fn skip_of_key(&mut self, what: &str, keyspace: &str, key: &[u8], reason: &str) {
        let mut document = json!({ "keyspace": keyspace, "reason": reason });
        output::insert_bytes(&mut document, "key", key);
        let shown = escape::field(key.get(..SHOWN_KEY_BYTES).unwrap_or(key));
        let cut = if key.len() > SHOWN_KEY_BYTES { "..." } else { "" };
        self.skip(&format!("{what} \"{shown}{cut}\" ({keyspace}): {reason}"), &document);
    }

    fn skip(&mut self, text: &str, document: &Value) {
        self.skipped += 1;
        self.bar.suspend(|| match self.format {
            Format::Text => output::complain(&format!("skipped {text}")),
            // If standard output has failed, printing the counts will say so.
            Format::Json => drop(self.print(text, document)),
        });
    }

    fn print(&self, text: &str, document: &Value) -> anyhow::Result<()> {
        match (self.stdout_is_taken, self.format) {
            (true, Format::Text) => output::complain(text),
            (true, Format::Json) => output::complain(&document.to_string()),
            (false, format) => return output::print(format, text, document).map(drop),
        }
        Ok(())
    }
}
