//! The progress bar and the notes of a running backup command.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use kvorum_backup::{Error, Event, Location, format_time};
use kvorum_core::counted;
use serde_json::json;

use crate::output::{self, Format};

/// Shows events. The bar is drawn only if standard error is a terminal.
#[derive(Clone)]
pub struct Progress {
    bar: ProgressBar,
    format: Format,
}

impl Progress {
    /// Draws nothing before the first event.
    pub fn new(format: Format) -> Progress {
        let style = ProgressStyle::with_template("  {wide_bar} {percent}%, {eta} left");
        let bar = ProgressBar::hidden().with_finish(ProgressFinish::AndClear);
        Progress {
            bar: bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar())),
            format,
        }
    }

    /// Opens a location whose retries are shown.
    pub async fn open(&self, location: &str) -> Result<Location, Error> {
        let progress = self.clone();
        Location::open(location, move |text| progress.show(Event::Note(text))).await
    }

    /// Shows one event.
    pub fn show(&self, event: Event<'_>) {
        match event {
            Event::Progress { done, total } => {
                if self.bar.is_hidden() {
                    self.bar.set_draw_target(ProgressDrawTarget::stderr());
                    self.bar.reset();
                }
                self.bar.set_length(total.max(done));
                self.bar.set_position(done);
            }
            Event::Note(text) => self.bar.suspend(|| output::complain(&format!("note: {text}"))),
            Event::Created { id, summary } => {
                self.clear();
                let keys = summary.keys;
                let bytes = summary.bytes;
                let encrypted = summary.is_encrypted();
                let suffix = if encrypted { ", encrypted" } else { "" };
                let text = format!(
                    "created backup {id}: {}, {}{suffix}",
                    counted(keys, "key"),
                    output::size(bytes)
                );
                let time = format_time(summary.started_ms);
                let document = json!({"id": id, "time": time, "keys": keys, "bytes": bytes, "encrypted": encrypted});
                // Archiving goes on without a reader.
                let _ = output::print(self.format, &text, &document);
            }
        }
    }

    /// Removes the bar until there is progress again.
    pub fn clear(&self) {
        self.bar.finish_and_clear();
        self.bar.set_draw_target(ProgressDrawTarget::hidden());
    }
}
