//! The report of an import or export: its progress, the keys that it skips, and its counts.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use kvorum_migrate::{Ending, Error, Event};
use kvorum_server::escape;
use serde_json::{Value, json};

use crate::exit::{Exit, Unreachable};
use crate::output::{self, Format};

/// The most bytes of a key that a line of text shows.
const SHOWN_KEY_BYTES: usize = 200;
/// How often the lag is printed as a line, where it cannot be updated in place.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// What is reported on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    Import,
    Export,
    /// A comparison, in which a skipped key is one that differs.
    Verify,
}

/// Counts keys, shows the progress on a terminal, and names what is skipped.
pub struct Report {
    task: Task,
    format: Format,
    /// Standard output carries the data, so the report goes to standard error.
    stdout_is_taken: bool,
    bar: ProgressBar,
    lag_printed: Option<Instant>,
    counts: Counts,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    copied: u64,
    unchanged: u64,
    expired: u64,
    skipped: u64,
    extra: u64,
    deleted: u64,
    applied: u64,
}

impl Report {
    /// A report on `total` keys, if that is known.
    pub fn new(task: Task, format: Format, total: Option<u64>, stdout_is_taken: bool) -> Report {
        let target = if stdout_is_taken {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr()
        };
        let bar = ProgressBar::with_draw_target(total, target);
        let template =
            if total.is_some() { "[{bar:40}] {percent}%" } else { "{human_pos} keys{msg}" };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Report { task, format, stdout_is_taken, bar, lag_printed: None, counts: Counts::default() }
    }

    /// Takes note of an event.
    pub fn note(&mut self, event: Event<'_>) {
        if matches!(
            event,
            Event::Copied | Event::Unchanged | Event::Expired | Event::SkippedKey { .. }
        ) {
            self.bar.inc(1);
        }
        match event {
            Event::Copied => self.counts.copied += 1,
            Event::Unchanged => self.counts.unchanged += 1,
            Event::Expired => self.counts.expired += 1,
            Event::Deleted => self.counts.deleted += 1,
            Event::Applied(changes) => self.counts.applied += changes,
            Event::Lag(lag) => self.show_lag(lag),
            Event::Note(text) => self.tell(text, &json!({ "note": text })),
            Event::SkippedKey { keyspace, key, reason } => {
                self.skip(describe_key("key", keyspace, key, reason));
            }
            Event::SkippedIdmpState { keyspace, key } => {
                let reason = "XCFGSET limits and idempotent ids are not copied";
                self.skip(describe_key("the IDMP state of stream", keyspace, key, reason));
            }
            Event::SkippedFieldExpiries { keyspace, key } => {
                let reason = "they need Redis 7.4 or Valkey 9, and in a file --rdb-for";
                self.skip(describe_key("the field expiries of hash", keyspace, key, reason));
            }
            Event::SkippedEarlier => {
                let reason = "an earlier run has named them, and --verify finds the keys";
                self.skip((
                    format!("parts of the snapshot: {reason}"),
                    json!({ "reason": reason }),
                ));
            }
            Event::SkippedModuleData(module) => {
                let reason = "kvorum has no Redis modules";
                let document = json!({ "module": module, "reason": reason });
                self.skip((format!("the data of module {module}: {reason}"), document));
            }
            Event::SkippedLibrary { name, reason } => {
                let mut document = json!({ "reason": reason });
                output::insert_bytes(&mut document, "library", name);
                self.skip((format!("library {}: {reason}", escape::field(name)), document));
            }
            Event::ExtraKey { keyspace, key } => {
                self.counts.extra += 1;
                let (text, document) = describe_key("key", keyspace, key, "the source lacks it");
                self.tell(&text, &document);
            }
            Event::ExtraDatabase { keyspace, number, keys } => {
                self.counts.extra += keys;
                let reason = format!(
                    "it has {keys} keys and the source's database has none; end the URL with /{number} to mirror that too"
                );
                self.tell(
                    &format!("keyspace {keyspace}: {reason}"),
                    &json!({ "keyspace": keyspace, "reason": reason }),
                );
            }
        }
    }

    /// Prints the counts, or adds them to the error that ended the run.
    ///
    /// # Errors
    /// That of `outcome`, or of standard output.
    pub fn finish(self, outcome: anyhow::Result<Option<Ending>>) -> anyhow::Result<Exit> {
        let remaining = self.bar.length().map(|total| total.saturating_sub(self.bar.position()));
        self.bar.finish_and_clear();
        let Counts { copied, unchanged, skipped, extra, deleted, applied, .. } = self.counts;
        let (mut text, mut document) = self.summary();
        let ending = match outcome {
            Err(error) if copied + unchanged + skipped + deleted + applied == 0 => {
                return Err(error);
            }
            Err(error) => {
                text.extend(remaining.map(|keys| format!("; {keys} remain")));
                let advice = match error.downcast_ref() {
                    Some(Error::Inapplicable(_)) => "; a rerun starts from a new snapshot",
                    Some(Error::OtherHistory(_)) => "",
                    _ if self.task == Task::Import => "; a rerun continues",
                    _ => "",
                };
                return Err(error.context(format!("incomplete ({text}{advice})")));
            }
            Ok(ending) => ending,
        };
        if let (Some(ending), Some(fields)) = (ending, document.as_object_mut()) {
            fields
                .insert("complete".to_owned(), (ending == Ending::Complete && skipped == 0).into());
        }
        self.print(&text, &document)?;
        match (ending, self.task) {
            (Some(Ending::SourceUnreachable), _) => {
                return Err(Unreachable(UNREACHABLE.to_owned()).into());
            }
            (Some(ending), task) if self.format == Format::Text => {
                self.print(verdict(ending, task, skipped), &document)?;
            }
            _ => {}
        }
        Ok(if skipped + extra == 0 { Exit::Ok } else { Exit::Failed })
    }

    fn summary(&self) -> (String, Value) {
        let Counts { copied, unchanged, expired, skipped, extra, deleted, applied } = self.counts;
        let keys = |count| if count == 1 { "key" } else { "keys" };
        if self.task == Task::Verify {
            let different = skipped + extra;
            let text = format!("equal: {unchanged} {}, different: {different}", keys(unchanged));
            return (text, json!({ "equal": unchanged, "different": different }));
        }
        let verb = if self.task == Task::Import { "imported" } else { "exported" };
        let mut text = format!("{verb} {copied} {}, skipped {skipped}", keys(copied));
        let mut document = json!({ verb: copied, "skipped": skipped, "expired": expired });
        let further = [
            ("unchanged", unchanged, format!("{unchanged} had been {verb} before")),
            ("expired", expired, format!("{expired} had expired or been deleted")),
            ("deleted", deleted, format!("deleted {deleted} that the other side lacks")),
            ("applied", applied, format!("applied {applied} later changes")),
            (
                "extra",
                extra,
                format!(
                    "kvorum has {extra} that the source lacks, which --mirror deletes and --merge accepts"
                ),
            ),
        ];
        for (name, count, phrase) in further.into_iter().filter(|(_, count, _)| *count > 0) {
            text.push_str(&format!("; {phrase}"));
            if let Some(counts) = document.as_object_mut() {
                counts.insert(name.to_owned(), count.into());
            }
        }
        (text, document)
    }

    fn show_lag(&mut self, lag: Duration) {
        let applied = self.counts.applied;
        let text = format!("following: lag {:.2} s, {applied} changes applied", lag.as_secs_f64());
        if self.format == Format::Text && !self.bar.is_hidden() {
            return self.bar.set_message(format!(", {text}"));
        }
        if self.format == Format::Json
            || self.lag_printed.is_none_or(|at| at.elapsed() >= LAG_INTERVAL)
        {
            self.lag_printed = Some(Instant::now());
            self.tell(&text, &json!({ "lag_ms": lag.as_millis() as u64, "applied": applied }));
        }
    }

    fn skip(&mut self, (text, document): (String, Value)) {
        self.counts.skipped += 1;
        let word = if self.task == Task::Verify { "" } else { "skipped " };
        self.tell(&format!("{word}{text}"), &document);
    }

    fn tell(&self, text: &str, document: &Value) {
        self.bar.suspend(|| match self.format {
            Format::Text => output::complain(text),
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

const UNREACHABLE: &str = "the source does not answer, so its last writes may be missing. The same command continues. \
    To move the applications anyway, first send `CONFIG SET import-mode no` to each database, so that keys expire again";

/// What the operator may do after following has ended.
const fn verdict(ending: Ending, task: Task, skipped: u64) -> &'static str {
    match (ending, task) {
        (Ending::Complete, _) if skipped > 0 => {
            "all writes have arrived, but the copy lacks what was skipped"
        }
        (Ending::Complete, Task::Import) => {
            "the source was no longer written to; point the applications at kvorum"
        }
        (Ending::Complete, _) => "kvorum was no longer written to; the Redis has all its changes",
        (_, Task::Import) => {
            "the source was still written to, so the move is not complete, and keys do not expire yet; \
             stop its writers, run the same command again, and press Ctrl-C"
        }
        _ => {
            "kvorum was still written to, so the Redis lacks the last changes; stop the writers, and export again with --mirror"
        }
    }
}

fn describe_key(what: &str, keyspace: &str, key: &[u8], reason: &str) -> (String, Value) {
    let mut document = json!({ "keyspace": keyspace, "reason": reason });
    output::insert_bytes(&mut document, "key", key);
    let shown = escape::field(key.get(..SHOWN_KEY_BYTES).unwrap_or(key));
    let cut = if key.len() > SHOWN_KEY_BYTES { "..." } else { "" };
    (format!("{what} \"{shown}{cut}\" ({keyspace}): {reason}"), document)
}
