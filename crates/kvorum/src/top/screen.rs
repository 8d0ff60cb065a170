//! The terminal while `kvorum top` runs: alternate screen, quit keys, and restoring it on exit.

use std::io::{self, Read};
use std::thread;

use kvorum_server::escape;
use rustix::process::getpgrp;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcgetwinsize,
    tcsetattr,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::output::{self, Printed};

/// Switches to xterm's alternate screen buffer and hides the cursor.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l";
const LEAVE: &[u8] = b"\x1b[?25h\x1b[?1049l";
/// `q`, Ctrl-C, Ctrl-D and Ctrl-Backslash.
const QUIT_KEYS: &[u8] = b"qQ\x03\x04\x1c";

/// Restores the terminal when dropped.
pub struct Screen {
    /// The original modes of standard input, if they were changed.
    modes: Option<Termios>,
    quit: mpsc::Receiver<()>,
}

impl Screen {
    /// Takes over the terminal. Must be called inside a runtime.
    ///
    /// # Errors
    /// Those of the terminal.
    pub fn enter() -> anyhow::Result<Screen> {
        let (sender, quit) = mpsc::channel(1);
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut signals = signal(kind)?;
            let sender = sender.clone();
            tokio::spawn(async move { signals.recv().await.map(|()| sender.try_send(())) });
        }
        // A background job, such as one under timeout(1), is stopped if it touches the input.
        let foreground = tcgetpgrp(io::stdin()) == Ok(getpgrp());
        let screen = Screen { modes: tcgetattr(io::stdin()).ok().filter(|_| foreground), quit };
        if let Some(mut modes) = screen.modes.clone() {
            modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
            // A blocking task would keep the runtime from shutting down until the next key.
            thread::Builder::new().name("keys".to_owned()).spawn(move || {
                let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
                keys.find(|key| QUIT_KEYS.contains(key));
                sender.try_send(())
            })?;
        }
        output::write_unescaped(ENTER)?;
        Ok(screen)
    }

    /// Waits for a quit key or a signal.
    pub async fn quit(&mut self) {
        self.quit.recv().await;
    }

    /// Draws the text that `render` makes for the current width. Overwriting the previous frame
    /// line by line avoids flicker.
    ///
    /// # Errors
    /// Those of the terminal.
    pub fn draw(&self, render: impl FnOnce(usize) -> String) -> anyhow::Result<Printed> {
        let size =
            tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
        let text = escape::text(render(columns.into()).as_bytes());
        output::write_unescaped(frame(&text, columns.into(), rows.into()).as_bytes())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = output::write_unescaped(LEAVE);
        if let Some(modes) = &self.modes {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, modes);
        }
    }
}

/// The lines that fit without scrolling. The terminal wraps long ones, so that a suggested command
/// is still copied as one line.
fn frame(text: &str, columns: usize, rows: usize) -> String {
    let mut frame = "\x1b[H".to_owned();
    let mut used = 0;
    for line in text.lines() {
        let width = line.chars().count();
        used += width.div_ceil(columns).max(1);
        if used >= rows {
            break;
        }
        // Erasing the rest of a full row would erase its last character.
        let full = width > 0 && width.is_multiple_of(columns);
        frame.extend([line, if full { "\n" } else { "\x1b[K\n" }]);
    }
    frame + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_never_scrolls_and_keeps_full_rows() {
        let expected = "\x1b[Hfull\n\x1b[K\nwrapped\x1b[K\n\x1b[J";
        assert_eq!(frame("full\n\nwrapped\nmore", 4, 5), expected);
    }
}
