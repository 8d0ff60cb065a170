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
            let (mut signals, sender) = (signal(kind)?, sender.clone());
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
            tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 1 && size.ws_row > 0);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col, size.ws_row));
        // Erasing the rest of a full line would erase its last character.
        let width = usize::from(columns) - 1;
        let text = escape::text(render(width).as_bytes());
        let lines = text.lines().flat_map(|line| wrap(line, width)).take(rows.into());
        let frame = lines.collect::<Vec<_>>().join("\x1b[K\n");
        output::write_unescaped(format!("\x1b[H{frame}\x1b[J").as_bytes())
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

/// Breaks a line into parts of at most `width` characters, at spaces where possible.
fn wrap(mut line: &str, width: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    while let Some((end, _)) = line.char_indices().nth(width) {
        let (part, rest) = line.split_at(line.split_at(end).0.rfind(' ').unwrap_or(end));
        parts.push(part);
        line = rest.trim_start();
    }
    parts.push(line);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_break_at_spaces_or_else_at_the_width() {
        assert_eq!(wrap("node 2 is down", 8), ["node 2", "is down"]);
        assert_eq!(wrap("äöüäö", 2), ["äö", "üä", "ö"]);
        assert_eq!(wrap("", 8), [""]);
    }
}
