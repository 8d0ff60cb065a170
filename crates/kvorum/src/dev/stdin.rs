//! Reads console lines from standard input.

use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;
use tokio::sync::mpsc;

/// No command is longer, in bytes.
pub const LINE_BYTES: usize = 200;
/// So many lines may wait; what comes then is left unread.
const WAITING: usize = 16;
/// How often a process in the background looks whether the terminal is its own again.
const BACKGROUND: Duration = Duration::from_secs(1);

/// The lines of standard input until it ends. Of one that is too long, one byte too much is given.
///
/// # Errors
/// No thread can be started.
pub fn lines() -> io::Result<mpsc::Receiver<String>> {
    let (sender, lines) = mpsc::channel(WAITING);
    // No task of a runtime: that could not end before the next line.
    thread::Builder::new().name("console".to_owned()).spawn(move || {
        let mut input = BufReader::new(ForegroundStdin);
        while let Ok(Some(line)) = next(&mut input) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    })?;
    Ok(lines)
}

/// The next line; nothing after the last one.
fn next(input: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    let read = Read::take(&mut *input, LINE_BYTES as u64 + 1).read_until(b'\n', &mut line)?;
    if line.pop_if(|last| *last == b'\n').is_none() && read > LINE_BYTES {
        input.skip_until(b'\n')?;
    }
    Ok((read > 0).then(|| String::from_utf8_lossy(&line).into_owned()))
}

/// Standard input, read only when data is ready and the process is in the foreground. A background
/// read of the terminal would stop the process (SIGTTIN).
struct ForegroundStdin;

impl Read for ForegroundStdin {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let stdin = io::stdin();
        loop {
            match poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None) {
                Err(Errno::INTR) => continue,
                ready => ready?,
            };
            let ours = || tcgetpgrp(&stdin).is_ok_and(|foreground| foreground == getpgrp());
            if !stdin.is_terminal() || ours() {
                return Ok(rustix::io::read(&stdin, buffer)?);
            }
            thread::sleep(BACKGROUND);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlong_line_is_truncated_and_next_intact() {
        let fits = "x".repeat(LINE_BYTES);
        let long = "y".repeat(10 * LINE_BYTES);
        let text = format!("kill 2\n\n{fits}\n{long}\nheal");
        let mut input = text.as_bytes();
        let lines: Vec<String> = std::iter::from_fn(|| next(&mut input).unwrap()).collect();
        let cut = &long[..=LINE_BYTES];
        assert_eq!(lines, ["kill 2", "", &fits, cut, "heal"]);
    }
}
