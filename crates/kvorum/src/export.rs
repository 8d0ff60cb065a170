//! `kvorum export`: writes the keys of a keyspace as JSON Lines.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use kvorum_migrate::{Error, Event, export};
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Exit;
use crate::import_export::{Connection, Report, classify};
use crate::output::{self, Printed};
use crate::target::Scope;

/// Options of `kvorum export`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum export keys.jsonl
  kvorum export --keyspace sessions --prefix user: | gzip > sessions.jsonl.gz

Keys are read one after another. For a consistent copy use `kvorum backup`.")]
pub struct Options {
    /// The file, which appears only when it is complete; `-` is standard output.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Only keys with this prefix.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `kvorum export`.
///
/// # Errors
/// The cluster or the output fails.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let Options { file, prefix, scope, connection } = options;
    let (cluster, runtime) = connection.open(scope.consistency)?;
    let cannot_write = || format!("cannot write {}", file.display());
    let mut destination = Destination::open(file).with_context(cannot_write)?;
    let is_file = matches!(destination, Destination::File { .. });
    let mut report = Report::new("exported", connection.target.output, None, !is_file);
    let prefix = prefix.clone().unwrap_or_default().into_vec().into();
    let outcome = runtime.block_on(async {
        let out = BufWriter::new(&mut destination);
        let events = &mut |event: Event<'_>| report.note(event);
        tokio::select! {
            outcome = export(&cluster, &scope.keyspace, &prefix, out, events) => outcome,
            // Returning deletes the temporary file.
            Ok(()) = interruption(), if is_file => Err(Error::Failed("interrupted".to_owned())),
        }
    });
    report.finish(match outcome {
        Ok(()) => destination.commit().with_context(cannot_write),
        Err(Error::Io(error)) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Ok),
        Err(Error::Io(error)) => Err(error).with_context(cannot_write),
        Err(error) => Err(classify(error)),
    })
}

async fn interruption() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted,
        _ = terminate.recv() => Ok(()),
    }
}

enum Destination {
    Stdout,
    /// A pipe or device, which must not be replaced.
    Special(File),
    File {
        partial: NamedTempFile,
        path: PathBuf,
    },
}

impl Destination {
    fn open(path: &Path) -> io::Result<Destination> {
        if path == Path::new("-") {
            return Ok(Destination::Stdout);
        }
        if path.metadata().is_ok_and(|existing| !existing.is_file()) {
            return File::create(path).map(Destination::Special);
        }
        // A symbolic link stays, and its target is replaced.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let directory = path.parent().unwrap_or(&path);
        let partial = tempfile::Builder::new().suffix(".partial").tempfile_in(directory)?;
        Ok(Destination::File { partial, path })
    }

    fn commit(self) -> io::Result<()> {
        let Destination::File { partial, path } = self else { return Ok(()) };
        partial.as_file().sync_all()?;
        partial.persist(&path)?;
        File::open(path.parent().unwrap_or(&path))?.sync_all()
    }
}

impl Write for Destination {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match self {
            Destination::Stdout => match output::write(lines) {
                Ok(Printed::Read) => Ok(lines.len()),
                Ok(Printed::Unread) => Err(ErrorKind::BrokenPipe.into()),
                Err(error) => Err(io::Error::other(error.root_cause().to_string())),
            },
            Destination::Special(file) => file.write(lines),
            Destination::File { partial, .. } => partial.as_file_mut().write(lines),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
