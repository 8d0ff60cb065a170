//! The keyspace as an interpreted command sees it.

use bytes::Bytes;
use kvorum_core::CrossSlotLog;
use kvorum_core::{
    Command, CommandReply, Cursor, Denial, DeniedCall, DeniedObject, Done, Frame, Header,
    KeyspaceId, NotifyEvent, Output, Permissions, Publication, SLOTS, Slot, ValueType, Verbs,
    Version, glob, limits,
};

use crate::action::Value;
use crate::args::Args;
use crate::collection::{Collection, PagedString};
use crate::error::{CommandError, ErrorReply, Fault, Result, fail};
use crate::evaluate::{Budget, Evaluation};
use crate::meter::{Meter, exceeded};
use crate::overlay::FullKey;
use crate::spec::Run;
use crate::strings::{selected, visible_len};
use crate::{notify, redis};

/// Keys, and the cursor that continues after them.
type Listing = (Vec<(FullKey, Header)>, Option<Cursor>);

/// The context of an interpreted command.
pub struct Db<'e, 'a> {
    pub(crate) evaluation: &'e mut Evaluation<'a>,
    pub(crate) budget: &'e mut Budget<'a>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) command: &'e Command,
    /// In a sharded keyspace, the only slot that it may touch.
    pub(crate) slot: Option<Slot>,
    pub(crate) published: Vec<Publication>,
    /// Present if the calls of a script are wanted.
    pub(crate) trace: Option<Vec<Frame>>,
    blocked: Option<Vec<Bytes>>,
    denied: Option<DeniedCall>,
    in_script: bool,
    event: Option<NotifyEvent>,
    /// Whether it has looked up a key, and the version of the first if that exists.
    has_looked_up: bool,
    first_version: Option<Version>,
}

/// Runs a command as the step with this key.
pub(crate) fn interpret<'a>(
    evaluation: &mut Evaluation<'a>,
    keyspace: KeyspaceId,
    key: &Bytes,
    command: &Command,
    budget: &mut Budget<'a>,
) -> Result<Done, CommandError> {
    let slots = evaluation.slots;
    let slot = (slots.end().get() - slots.start().get() + 1 < SLOTS).then(|| Slot::of(key));
    // One whose declared keys span slots is noted by its front end.
    let declared = command.keys.iter().map(|(key, _)| key);
    let is_watched =
        slot.is_none() && command.is_script() && CrossSlotLog::spanning(declared).is_none();
    budget.script_home.set(is_watched.then(|| (key.clone(), Slot::of(key))));
    let mut db = Db {
        evaluation,
        budget,
        keyspace,
        command,
        slot,
        published: Vec::new(),
        trace: None,
        blocked: None,
        denied: None,
        in_script: false,
        event: None,
        has_looked_up: false,
        first_version: None,
    };
    let flushes = db.evaluation.overlay.flush_count();
    let frame = db.run()?;
    let reply = CommandReply {
        frame,
        blocked: db.blocked.take(),
        published: std::mem::take(&mut db.published),
        flushed: db.evaluation.overlay.flush_count() > flushes,
        denied: db.denied.take(),
    };
    db.meter().reply(reply.frame.weight())?;
    Ok(Done {
        existed: false,
        previous: None,
        version: if command.writes { Some(db.evaluation.version) } else { db.first_version },
        output: Output::Command(Box::new(reply)),
    })
}

impl<'a> Db<'_, 'a> {
    /// Runs a command of a script, with the script's slot and publications.
    pub(crate) fn nested(&mut self, command: &Command) -> Result<Frame, CommandError> {
        let Db { keyspace, slot, .. } = *self;
        let evaluation: &mut Evaluation<'a> = self.evaluation;
        let budget = &mut *self.budget;
        let mut db = Db {
            evaluation,
            budget,
            keyspace,
            command,
            slot,
            published: Vec::new(),
            trace: None,
            blocked: None,
            denied: None,
            in_script: true,
            event: None,
            has_looked_up: false,
            first_version: None,
        };
        let frame = db.run()?;
        if db.has_looked_up && !command.writes {
            db.budget.stats.count_lookup(db.first_version.is_some());
        }
        self.published.append(&mut db.published);
        self.denied = db.denied.or(self.denied.take());
        Ok(frame)
    }

    fn run(&mut self) -> Result<Frame, CommandError> {
        self.meter().next_command()?;
        let args = &self.command.args;
        let spec = redis::find(args)
            .or_else(|| redis::find_internal(args))
            .filter(|spec| spec.takes(args.len()));
        let Some(Run::Interpret(run)) = spec.map(|spec| spec.run) else {
            return Ok(ErrorReply::err("unknown command or wrong number of arguments").into());
        };
        let savepoint = self.evaluation.overlay.savepoint();
        match run(self, Args(args)) {
            Ok(frame) => {
                self.evaluation.overlay.squash(savepoint, self.evaluation.version);
                self.check_effects().map(|()| frame)
            }
            Err(Fault::Reply(error)) => {
                self.evaluation.overlay.roll_back(savepoint);
                Ok(error.into())
            }
            Err(Fault::Abort(error)) => Err(error),
        }
    }

    /// Cluster time, in milliseconds since 1970. It stands still during an operation.
    pub(crate) fn now_ms(&self) -> u64 {
        self.evaluation.cluster_ms()
    }

    /// The cluster time up to which keys and fields have expired.
    pub(crate) fn expiry_ms(&self) -> u64 {
        self.evaluation.environment.runtime.import_mode.expiry_time(self.keyspace, self.now_ms())
    }

    pub(crate) fn is_in_import_mode(&self) -> bool {
        self.evaluation.environment.runtime.import_mode.is_on(self.keyspace, self.now_ms())
    }

    /// A uniformly random number below `bound`, or zero.
    pub(crate) fn random(&mut self, bound: u64) -> u64 {
        self.evaluation.environment.runtime.random().checked_rem(bound).unwrap_or(0)
    }

    /// Counts computation towards the end of the slice, in units of about a nanosecond. Reads count
    /// by themselves.
    #[inline]
    pub(crate) fn work(&mut self, units: usize) -> Result<()> {
        Ok(self.meter().work(units)?)
    }

    /// Counts memory that the command is about to allocate, such as a reply with repetitions.
    #[inline]
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<()> {
        Ok(self.meter().read(bytes)?)
    }

    /// Whether a text matches a glob pattern.
    pub(crate) fn matches(&mut self, pattern: &[u8], text: &[u8]) -> Result<bool> {
        let cost = glob::cost(pattern, text.len());
        if cost > glob::MAX_COST {
            return Err(exceeded("matches a long pattern against a long element").into());
        }
        self.work(cost)?;
        Ok(glob::matches(pattern, text))
    }

    /// Says that the command would block. Returns `timeout_reply`, which a client that does not
    /// wait gets. `args` are the words to retry it with.
    pub(crate) fn block(&mut self, args: Vec<Bytes>, timeout_reply: Frame) -> Frame {
        self.blocked = Some(args);
        timeout_reply
    }

    /// Whether the command has blocked before and is being tried again.
    pub(crate) const fn is_woken(&self) -> bool {
        self.evaluation.environment.woken
    }

    /// Whether a blocked command may take from this key now. Its other keys have their own queues.
    pub(crate) fn has_turn(&self, key: &[u8]) -> bool {
        self.evaluation.environment.signalled.is_none_or(|signalled| signalled == key)
    }

    /// Whether a script has called the command.
    pub(crate) const fn in_script(&self) -> bool {
        self.in_script
    }

    /// The header of a key that has not expired.
    pub(crate) fn header(&mut self, key: &Bytes) -> Result<Option<Header>> {
        Ok(self.live(key, false)?.map(|(_, value)| value.header))
    }

    /// The value of a key if it is a string.
    pub(crate) fn string(&mut self, key: &Bytes) -> Result<Option<Bytes>> {
        Ok(self.substring(key, 0, -1)?.map(|value| value.bytes))
    }

    /// If a key holds a string, its bytes between two inclusive indexes, and a header with its length.
    pub(crate) fn substring(&mut self, key: &Bytes, start: i64, end: i64) -> Result<Option<Value>> {
        let found = self.live(key, true)?;
        let Some((key, value)) = found.filter(|(_, it)| !it.header.value_type.is_collection())
        else {
            return Ok(None);
        };
        let range = selected(start, end, visible_len(&key, &value)?);
        Ok(Some(self.evaluation.window(&key, &value, range, self.budget)?))
    }

    /// Bytes of the records of a paged string on one replica.
    pub(crate) fn paged_bytes(&mut self, key: &Bytes) -> Result<u64> {
        let Some((key, value)) = self.live(key, true)? else { return Ok(0) };
        Ok(PagedString::decode(&key, value.bytes)?.stored_bytes()
            + u64::from(value.header.value_len))
    }

    /// Opens a collection; WRONGTYPE if the key holds something else.
    pub(crate) fn open(
        &mut self,
        key: &Bytes,
        value_type: ValueType,
    ) -> Result<Option<Collection>> {
        match self.live(key, true)? {
            None => Ok(None),
            Some((key, value)) if value.header.value_type == value_type => {
                Ok(Some(Collection::decode(key, value)?))
            }
            Some(_) => Err(ErrorReply::wrong_type().into()),
        }
    }

    /// As [`Db::open`], for a key that the command may block on.
    pub(crate) fn open_awaited(
        &mut self,
        key: &Bytes,
        value_type: ValueType,
    ) -> Result<Option<Collection>> {
        if self.is_woken() && self.header(key)?.is_none_or(|found| found.value_type != value_type) {
            return Ok(None);
        }
        self.open(key, value_type)
    }

    /// An empty collection without an expiry. Saving it replaces whatever the key holds.
    pub(crate) fn create(&mut self, key: &Bytes, value_type: ValueType) -> Result<Collection> {
        Ok(Collection::new(self.locate(key)?, value_type, self.evaluation))
    }

    pub(crate) fn open_or_create(
        &mut self,
        key: &Bytes,
        value_type: ValueType,
    ) -> Result<Collection> {
        match self.open(key, value_type)? {
            Some(collection) => Ok(collection),
            None => self.create(key, value_type),
        }
    }

    /// Stores a changed collection; until then its changes are invisible, also to [`Db::open`]. An
    /// empty one is deleted, unless it is a stream.
    pub(crate) fn save(&mut self, collection: Collection) -> Result<()> {
        self.check_write(collection.key())?;
        let event = self.event();
        collection.save(self.evaluation, self.budget, event)?;
        Ok(self.check_effects()?)
    }

    /// Chooses the notification of the next saves, where the command's name does not tell it.
    pub(crate) const fn announce(&mut self, event: NotifyEvent) {
        self.event = Some(event);
    }

    /// The notification of the next save, if they are recorded.
    pub(crate) fn event(&self) -> Option<NotifyEvent> {
        self.evaluation.overlay.notifies().then_some(())?;
        self.event.or_else(|| notify::of_command(&self.command.args))
    }

    /// Records a further notification about a key that the command writes.
    pub(crate) fn notify(&mut self, key: &Bytes, event: NotifyEvent) {
        self.evaluation.overlay.notify(&(self.keyspace, Slot::of(key), key.clone()), event);
    }

    /// Changes the event of the write that the command has just made.
    pub(crate) fn relabel(&mut self, event: NotifyEvent) -> Result<()> {
        if self.evaluation.overlay.notifies() {
            self.evaluation.overlay.relabel_notification(event);
        }
        Ok(())
    }

    /// Checks the user's permissions, which `check` gets with the name of the keyspace.
    pub(crate) fn authorize(
        &mut self,
        check: impl FnOnce(&Permissions, &str) -> Result<(), Denial>,
    ) -> Result<()> {
        let Some(access) = self.command.access.as_deref() else { return Ok(()) };
        check(&access.permissions, &access.keyspace)
            .map_err(|denial| self.deny(&denial, self.in_script).into())
    }

    /// Reports a denial with the reply, and returns its error.
    pub(crate) fn deny(&mut self, denial: &Denial, in_script: bool) -> ErrorReply {
        self.report_denial(denial.object(), in_script);
        ErrorReply::denied(denial, in_script)
    }

    pub(crate) fn report_denial(&mut self, object: DeniedObject, in_script: bool) {
        self.denied = Some(DeniedCall { object, in_script });
    }

    /// Checks that the user may do this to a key.
    pub(crate) fn authorize_key(&mut self, key: &[u8], verbs: Verbs) -> Result<()> {
        self.authorize(|permissions, keyspace| permissions.check_key(keyspace, key, verbs))
    }

    fn may(&self, key: &[u8], verbs: Verbs) -> bool {
        let access = self.command.access.as_deref();
        access.is_none_or(|access| access.permissions.allow(&access.keyspace, key, verbs))
    }

    /// Some live keys with a prefix that the user may list, from a cursor on, and where to go on.
    pub(crate) fn list(&mut self, from: &Cursor, prefix: &[u8]) -> Result<Listing> {
        self.evaluation.check_no_move(self.keyspace, kvorum_core::moves::INTENT_PREFIX)?;
        let Evaluation { overlay, store, slots, .. } = &mut *self.evaluation;
        let (keys, next) = overlay.list(*store, self.keyspace, (from, *slots.end()), prefix);
        let mut live = Vec::with_capacity(keys.len());
        for (key, header) in keys {
            self.meter().read(key.2.len() + 128)?;
            if self.evaluation.is_live(self.keyspace, &header)? && self.may(&key.2, Verbs::SCAN) {
                live.push((key, header));
            }
        }
        Ok((live, next))
    }

    /// See [`kvorum_core::Store::has_missed`].
    pub(crate) fn has_missed(&self) -> bool {
        self.evaluation.store.has_missed()
    }

    pub(crate) fn meter(&mut self) -> &mut Meter<'a> {
        self.budget.meter(self.evaluation)
    }

    pub(crate) fn check_effects(&mut self) -> Result<(), CommandError> {
        let weight = self.evaluation.overlay.weight();
        self.meter().check_effects(weight)
    }

    /// Notes what a split would refuse, with the id of the script that has done it.
    pub(crate) fn note_for_split(&self, row: &'static str, keys: [&[u8]; 2]) {
        let script = || self.budget.scripts.last().map(|(id, _)| id.escape_ascii().to_string());
        self.evaluation.environment.runtime.cross_slot.note(self.keyspace, row, keys, script);
    }

    /// The full key, if the command may touch its slot.
    pub(crate) fn locate(&self, key: &Bytes) -> Result<FullKey> {
        let slot = Slot::of(key);
        if self.slot.is_some_and(|own| own != slot) {
            return fail(
                "Script attempted to access a non local key: in a sharded keyspace, all keys of a \
                 command or script must lie in the slot of its first key",
            );
        }
        match self.budget.script_home.take() {
            Some((first, home)) if home != slot => {
                let first = if first == Command::NO_KEY { key } else { &first };
                self.note_for_split(CrossSlotLog::UNDECLARED, [first, key]);
            }
            home => self.budget.script_home.set(home),
        }
        Ok((self.keyspace, slot, key.clone()))
    }

    fn live(&mut self, key: &Bytes, bytes: bool) -> Result<Option<(FullKey, Value)>> {
        // A user who may only write can still add to a collection that the command declares.
        let is_target =
            || self.command.keys.iter().any(|(own, verbs)| own == key && *verbs == Verbs::WRITE);
        if !self.may(key, Verbs::READ) && !is_target() {
            self.authorize_key(key, Verbs::READ)?;
        }
        let key = self.locate(key)?;
        let value = self.evaluation.stored(&key, bytes)?;
        self.meter().read(value.as_ref().map_or(0, |value| value.bytes.len()) + 64)?;
        let time_ms = self.evaluation.expiry_ms(self.keyspace);
        let value = value.filter(|value| value.header.live_at(time_ms));
        if !std::mem::replace(&mut self.has_looked_up, true) {
            self.first_version = value.as_ref().map(|value| value.header.version);
        }
        Ok(value.map(|value| (key, value)))
    }

    fn check_write(&mut self, key: &[u8]) -> Result<()> {
        limits::check_key_len(key).map_err(|error| ErrorReply::invalid(&error))?;
        if !self.command.writes {
            return fail("a read-only command tried to write");
        }
        self.authorize_key(key, Verbs::WRITE)
    }
}
