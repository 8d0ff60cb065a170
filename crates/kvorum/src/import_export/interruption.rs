//! Makes a transfer that gets SIGINT or SIGTERM stop and report its counts. One that follows takes the
//! first signal as the request to finish.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, process, thread};

use kvorum_migrate::{Cluster, Ending, Error, Event};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Exit;
use crate::import_export::{Report, classify};
use crate::output;

/// How long an import has to stop by itself. It cannot while it waits for a pipe or a server.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long printing the counts may take after that; the output may be a full pipe.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);
/// A supervisor may pass on a signal that has reached the whole process group. That is no second request.
const ECHO: Duration = Duration::from_secs(1);

/// Runs a transfer that obeys the flags of the cluster, and finishes its report.
///
/// # Errors
/// Those of the transfer.
pub fn run(
    report: Report,
    cluster: &Cluster,
    follows: bool,
    import: impl FnOnce(&mut dyn FnMut(Event<'_>)) -> Result<Option<Ending>, Error>,
) -> anyhow::Result<Exit> {
    let report = Arc::new(Mutex::new(Some(report)));
    let stop = cluster.stop_flag();
    let flags = follows.then(|| cluster.finish_flag()).into_iter().chain([Arc::clone(&stop)]);
    watch_signals(Arc::clone(&report), flags.collect())?;
    let lock = || report.lock().unwrap_or_else(PoisonError::into_inner);
    let mut outcome = import(&mut |event| lock().iter_mut().for_each(|report| report.note(event)));
    // The signal may have reached the writer of a pipe too, and cut the input short.
    if stop.load(Ordering::Relaxed) && !matches!(outcome, Ok(Some(_))) {
        outcome = Err(Error::Interrupted);
    }
    let report = lock().take();
    report.map_or(Ok(Exit::Failed), |report| report.finish(outcome.map_err(classify)))
}

/// Each signal sets the next flag. It has a thread of its own, because an import blocks its runtime while it reads.
fn watch_signals(
    report: Arc<Mutex<Option<Report>>>,
    flags: Vec<Arc<AtomicBool>>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    thread::spawn(move || {
        let mut next = async || {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        };
        runtime.block_on(async {
            for (earlier, flag) in flags.iter().enumerate() {
                let deadline = tokio::time::Instant::now() + ECHO;
                while earlier > 0 && tokio::time::timeout_at(deadline, next()).await.is_ok() {}
                next().await;
                flag.store(true, Ordering::Relaxed);
            }
        });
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
