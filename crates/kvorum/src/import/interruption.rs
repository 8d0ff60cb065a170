//! Makes an import that gets SIGINT or SIGTERM stop and report its counts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, process, thread};

use kvorum_migrate::{Error, Event};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Exit;
use crate::import_export::{Report, classify};
use crate::output;

/// How long an import has to stop by itself. It cannot while it waits for a pipe or a server.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long printing the counts may take after that; the output may be a full pipe.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs an import that ends soon after `stop` is set, and finishes its report.
pub(super) fn run(
    report: Report,
    stop: &Arc<AtomicBool>,
    import: impl FnOnce(&mut dyn FnMut(Event<'_>)) -> Result<(), Error>,
) -> anyhow::Result<Exit> {
    let report = Arc::new(Mutex::new(Some(report)));
    watch_signals(Arc::clone(&report), Arc::clone(stop))?;
    let lock = || report.lock().unwrap_or_else(PoisonError::into_inner);
    let mut outcome = import(&mut |event| lock().iter_mut().for_each(|report| report.note(event)));
    // The signal may have reached the writer of a pipe too, and cut the input short.
    if stop.load(Ordering::Relaxed) {
        outcome = Err(Error::Interrupted);
    }
    let report = lock().take();
    report.map_or(Ok(Exit::Failed), |report| report.finish(outcome.map_err(classify)))
}

/// On a thread of its own, because the import blocks its runtime while it reads.
fn watch_signals(report: Arc<Mutex<Option<Report>>>, stop: Arc<AtomicBool>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        stop.store(true, Ordering::Relaxed);
        thread::sleep(STOP_TIMEOUT);
        thread::spawn(|| {
            thread::sleep(PRINT_TIMEOUT);
            process::exit(Exit::Failed.code().into());
        });
        let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Err(error)) = report.take().map(|it| it.finish(Err(Error::Interrupted.into())))
        {
            output::complain(&format!("kvorum: {error:#}"));
        }
    });
    Ok(())
}
