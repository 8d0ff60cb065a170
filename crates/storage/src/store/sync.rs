//! WAL fsync and group commit: seals a turn's frame, writes and syncs it, and advances the durable
//! LSN.

use std::io;
use std::sync::Arc;

use kvorum_core::{Lsn, mutated};

use super::turn::InFlight;
use super::{Seed, Store};
use crate::disk::{DirectoryLock, Disk};
use crate::encryption::{BlockFile, Incarnation, Secret, derive};
use crate::error::Fatal;
use crate::index::Address;
use crate::log::durable_lsn::{DurableLsn, DurableLsnFile};
use crate::log::frame::{self, Summary};
use crate::log::segment::{self, SegmentHeader};
use crate::options::{Mutation, Options};

/// A frame's buffer up to this length is used again.
const KEPT_BUFFER: usize = 1 << 20;

const RECORDING: &str = "record the durable LSN of";

/// The write and fsync of one frame, its proof, or both. It may run on any thread; only durability
/// waits for it.
#[must_use = "the records of the frame become durable only when the job runs"]
pub struct SyncJob {
    frame: Option<FrameWrite>,
    proves: bool,
    durable_file: Arc<DurableLsnFile>,
    /// Nobody else opens the directory while this job may still write to it.
    lock: Arc<DirectoryLock>,
}

struct FrameWrite {
    target: Target,
    buffer: Arc<Vec<u8>>,
    offset: u32,
    /// With [`Mutation::SkipSync`], the file of the previous frame, which is synced in its place.
    previous: Option<BlockFile>,
    /// What is durable once the frame is.
    durable: DurableLsn,
}

/// The destination of a frame.
enum Target {
    /// Behind the last frame of a segment.
    Segment(BlockFile),
    /// Into a segment that must be initialized first.
    SegmentInit(SegmentInit),
}

/// The parameters for initializing a file as a segment.
pub(super) struct SegmentInit {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) header: SegmentHeader,
    pub(super) incarnation: Incarnation,
    /// The name of a new file to create, if one should be.
    pub(super) create: Option<String>,
    /// The spare to use if none was to be created or there was no space for it.
    pub(super) spare: Option<String>,
    pub(super) skip_directory_sync: bool,
}

/// The result of initializing a segment.
pub(super) struct Initialized {
    pub(super) file: BlockFile,
    /// The spare, if it was not needed.
    pub(super) unused: Option<String>,
    /// There was no space for a new file.
    pub(super) no_space: bool,
}

/// The result of a [`SyncJob`]; pass it to [`Store::complete`].
#[must_use = "pass the result to Store::complete"]
pub struct SyncDone {
    result: Result<Option<Initialized>, Fatal>,
    is_proved: bool,
}

impl SyncJob {
    /// Leaves out the second fsync, which would prove the frame.
    pub fn without_proof(self) -> SyncJob {
        SyncJob { proves: !self.durable_file.syncs(), ..self }
    }

    /// Writes and syncs the frame, and then its proof.
    pub fn run(self) -> SyncDone {
        let SyncJob { frame, proves, durable_file, lock } = self;
        let mut result = frame.map_or(Ok(None), |frame| frame.run(&durable_file));
        if proves && result.is_ok() {
            let synced = durable_file.sync();
            result = synced.map_err(|source| Fatal { doing: RECORDING, source }).and(result);
        }
        drop(lock);
        SyncDone { result, is_proved: proves }
    }
}

impl FrameWrite {
    fn run(self, durable_file: &DurableLsnFile) -> Result<Option<Initialized>, Fatal> {
        let failed = |doing| move |source| Fatal { doing, source };
        let (file, initialized) = match self.target {
            Target::Segment(file) => (file, None),
            Target::SegmentInit(init) => {
                let initialized = init.run().map_err(failed("begin a segment of"))?;
                (initialized.file.clone(), Some(initialized))
            }
        };
        if let Some(previous) = &self.previous {
            previous.sync().map_err(failed("sync"))?;
        }
        file.write_at(&self.buffer, u64::from(self.offset)).map_err(failed("write"))?;
        if self.previous.is_none() {
            file.sync().map_err(failed("sync"))?;
            durable_file.write(self.durable).map_err(failed(RECORDING))?;
        }
        Ok(initialized)
    }
}

impl SegmentInit {
    /// The order matters: when the name is durable, so is the header; when the first frame is
    /// written, so is the name.
    pub(super) fn run(self) -> io::Result<Initialized> {
        let mut created = None;
        let mut no_space = false;
        if let Some(name) = self.create {
            match self.disk.create(&name, u64::from(self.header.bytes)) {
                Ok(file) => created = Some((name, file)),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => no_space = true,
                Err(error) => return Err(error),
            }
        }
        let mut unused = self.spare;
        let (name, file) = match created {
            Some(created) => created,
            None => {
                let name = unused.take().ok_or(io::ErrorKind::StorageFull)?;
                let file = self.disk.open(&name)?;
                (name, file)
            }
        };
        self.header.write(&*file)?;
        file.sync()?;
        self.disk.rename(&name, &segment::name(self.header.number))?;
        if !self.skip_directory_sync {
            self.disk.sync_dir()?;
        }
        Ok(Initialized { file: self.incarnation.of(file)?, unused, no_space })
    }
}

impl Store {
    /// Closes the open frame. Nothing if there is nothing to write or a job is in flight already;
    /// call again after [`Store::complete`].
    pub fn seal(&mut self) -> Option<SyncJob> {
        self.tail.expected = 0;
        // What was written after an answer that was none must not last.
        let is_failed = self.tail.failed || self.index.failure().is_some();
        if self.tail.in_flight.is_some() || is_failed {
            return None;
        }
        let (number, opens) = self.tail.open.as_ref().map(|open| (open.at.segment, open.opens))?;
        let previous = mutated!(self.options, Mutation::SkipSync)
            .then(|| self.segments.get(&self.tail.segment)?.file.clone())
            .flatten();
        let target = if opens {
            let (contents, space, _) = self.parts();
            Target::SegmentInit(space.plan_segment(contents, number)?)
        } else {
            Target::Segment(self.segments.get(&number)?.file.clone()?)
        };
        let mut open = self.tail.open.take()?;
        let opening = opens.then(|| self.opening());
        // The summary names the LSN that is already durable. Recovery uses that proof to tell
        // corruption from a torn tail.
        let summary = Summary { closes: self.tail.closing, ..open.summary(self.tail.durable) };
        let offset = open.at.offset;
        let segment = self.segments.get(&number)?;
        frame::finish(&mut open.buffer, summary, opening.as_ref(), offset, &segment.incarnation);
        let epoch = segment.header.epoch;
        let durable = DurableLsn { store_id: self.store_id, epoch, lsn: summary.last() };
        let buffer = Arc::new(open.buffer);
        self.tail.segment = open.at.segment;
        self.tail.offset = offset + u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        self.tail.in_flight = Some(InFlight {
            buffer: Arc::clone(&buffer),
            at: open.at,
            last: summary.last(),
            count: summary.count,
            opens: open.opens,
        });
        Some(self.sync_job(Some(FrameWrite { target, buffer, offset, previous, durable })))
    }

    /// Proves what was synced [without a proof](SyncJob::without_proof). No frame may be sealed until
    /// the job is complete.
    pub fn prove(&self) -> Option<SyncJob> {
        let is_idle = self.tail.in_flight.is_none() && !self.tail.failed;
        (is_idle && self.tail.proved < self.tail.durable).then(|| self.sync_job(None))
    }

    fn sync_job(&self, frame: Option<FrameWrite>) -> SyncJob {
        let durable_file = Arc::clone(&self.durable_file);
        SyncJob { frame, proves: true, durable_file, lock: Arc::clone(&self.lock) }
    }

    /// When the log was idle for a while, and at a clean stop: closes an empty frame that proves
    /// the last one durable, so that no later corruption to it can pass for a torn tail. Nothing if
    /// that is proved already or other work is in flight.
    pub fn settle(&mut self) -> Option<SyncJob> {
        if !self.tail.unsettled || self.tail.open.is_some() || self.tail.in_flight.is_some() {
            return None;
        }
        let frame = match self.empty_frame() {
            Some(frame) => frame,
            // The segment is full to the last block; the next one is needed soon anyway.
            None if self.space.is_full() => return None,
            None => self.begin_frame(0),
        };
        self.tail.open = Some(frame);
        self.seal()
    }

    /// Ends the log with a frame that tells the next start that none has followed, so that the tail
    /// is not [ambiguous](kvorum_core::Store::has_ambiguous_tail). All records must be durable.
    ///
    /// # Errors
    /// [`Fatal`] if the frame could not be written or synced.
    pub fn close(mut self) -> Result<(), Fatal> {
        self.tail.closing = true;
        self.tail.unsettled = true;
        match self.settle() {
            Some(job) => self.complete(job.run()).map(drop),
            None => Ok(()),
        }
    }

    /// Takes what came of a job and returns the LSN up to which the log is durable now.
    ///
    /// # Errors
    /// [`Fatal`] if the frame could not be written or synced; the store takes nothing more.
    pub fn complete(&mut self, done: SyncDone) -> Result<Lsn, Fatal> {
        // A failed sync is never retried: the kernel may have dropped the dirty pages.
        let initialized = done.result.inspect_err(|_| self.tail.failed = true)?;
        if let Some(in_flight) = self.tail.in_flight.take() {
            self.complete_frame(in_flight, initialized);
        }
        if done.is_proved {
            self.tail.proved = self.tail.durable;
            self.tail.proved_end = self.tail.durable_end;
        }
        Ok(self.tail.durable)
    }

    fn complete_frame(&mut self, in_flight: InFlight, initialized: Option<Initialized>) {
        self.syncs += 1;
        self.space.logged(in_flight.buffer.len() as u64);
        self.maintenance.logged(in_flight.buffer.len() as u64);
        let end = in_flight.at.offset + u32::try_from(in_flight.buffer.len()).unwrap_or(u32::MAX);
        if let Some(segment) = self.segments.get_mut(&in_flight.at.segment) {
            segment.end = end;
            segment.last = in_flight.last;
            if let Some(initialized) = &initialized {
                segment.file = Some(initialized.file.clone());
            }
        }
        if let Some(initialized) = initialized {
            self.space.initialized(initialized.unused, initialized.no_space);
        }
        self.tail.durable = in_flight.last;
        self.tail.durable_end = Address { segment: in_flight.at.segment, offset: end };
        // The frame is durable, but within the log only a later one shows that to recovery.
        self.tail.unsettled = in_flight.count > 0 || in_flight.opens;
        let buffer = Arc::try_unwrap(in_flight.buffer).unwrap_or_default();
        if buffer.capacity() <= KEPT_BUFFER {
            self.tail.buffer = buffer;
        }
    }

    /// If the disk loses anything up to here, the next start notices.
    #[must_use]
    pub const fn proved(&self) -> Lsn {
        self.tail.proved
    }

    /// Everything up to here is durable.
    #[must_use]
    pub const fn durable(&self) -> Lsn {
        self.tail.durable
    }

    /// The newest record of the log, durable or not.
    #[must_use]
    pub const fn newest(&self) -> Lsn {
        Lsn(self.tail.next.0.saturating_sub(1))
    }
}

impl Seed {
    /// The epoch of a segment that this process begins.
    pub(super) fn epoch(&self, number: u32, options: &Options) -> u128 {
        if mutated!(options, Mutation::ConstantEpoch) {
            return 0;
        }
        self.derive(u64::from(number))
    }

    /// A number that nobody can guess, another one for each purpose.
    pub(super) fn derive(&self, purpose: u64) -> u128 {
        u128::from_le_bytes(*derive(&self.bytes, &[b"kvorum number", &purpose.to_le_bytes()]))
    }

    /// A secret that nobody can guess, not even from the numbers that were derived.
    pub(super) fn secret(&self, purpose: u64) -> Secret {
        derive(&self.bytes, &[b"kvorum secret", &purpose.to_le_bytes()])
    }
}
