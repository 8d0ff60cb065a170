//! Ends a node when its parent process exits, so that `kvorum dev` leaves no orphans.

use std::io;
use std::os::unix::process::parent_id;

use anyhow::{Context, ensure};
use rustix::process::Signal;

/// Has this process killed when `parent` exits. The log survives that as it does a power failure.
///
/// # Errors
/// `parent` is not the parent of this process, or has exited already.
pub fn die_with(parent: u32) -> anyhow::Result<()> {
    watch().context("cannot bind this process to its parent")?;
    // Checked afterwards, because it may exit before the watch begins.
    ensure!(parent_id() == parent, "the parent process {parent} is gone");
    Ok(())
}

/// prctl(2), `PR_SET_PDEATHSIG`: works even while this process is stopped.
#[cfg(target_os = "linux")]
fn watch() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Polls the parent's id, which changes when this process is orphaned.
#[cfg(not(target_os = "linux"))]
fn watch() -> io::Result<()> {
    let parent = parent_id();
    std::thread::Builder::new().name("parent".to_owned()).spawn(move || {
        while parent_id() == parent {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        rustix::process::kill_process(rustix::process::getpid(), Signal::KILL)
    })?;
    Ok(())
}
