//! The replies that Redis would give to the RESP client's commands.

use std::collections::{BTreeMap, VecDeque};

use super::reply::Reply;

/// The number of string keys.
pub(super) const KEYS: usize = 3;
/// A session runs this many operations of one command at a time.
const WINDOW: usize = 512;
/// A long command repeats this many keys, because repair has very small limits in some seeds.
const ABSENT_KEYS: usize = 16;

/// The codes of the errors that a fault can cause. Any other error blames the command itself.
const FAULT_CODES: [&str; 9] = [
    "CLOCKSKEW",
    "CLUSTERDOWN",
    "CORRUPT",
    "DISKFULL",
    "EXECABORT",
    "INDEXFULL",
    "OVERLOAD",
    "TIMEOUT",
    "UNAVAILABLE",
];

/// A command on the model's keys. All values are integers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Select,
    Get(usize),
    Set(usize, i64),
    Del(usize),
    /// Of all string keys.
    Mget,
    Mset(i64),
    /// Deletes a window of absent keys and then this one.
    LongDel(usize),
    Incr(usize),
    Rpush(i64),
    Lpop,
    Lrange,
    Blpop {
        timeout_ms: u64,
    },
    Multi,
    Exec,
}

/// The commands of one connection, and their replies.
pub(super) struct Dialogue<'a> {
    pub(super) commands: &'a [Command],
    pub(super) replies: &'a [Reply],
}

/// The result of checking a round without a wrong reply.
pub(super) struct Verdict {
    /// The number of replies that were compared.
    pub(super) checked: usize,
    /// No command failed, so the state of the keys is known.
    pub(super) is_complete: bool,
}

/// A few strings and a list in one slot.
#[derive(Clone, Debug)]
pub(super) struct Model {
    /// Makes the keys unique.
    number: u64,
    database: u16,
    strings: BTreeMap<usize, i64>,
    list: VecDeque<i64>,
    transaction: Option<Vec<Command>>,
}

impl Model {
    pub(super) const fn new(number: u64, database: u16) -> Model {
        Model {
            number,
            database,
            strings: BTreeMap::new(),
            list: VecDeque::new(),
            transaction: None,
        }
    }

    pub(super) const fn database(&self) -> u16 {
        self.database
    }

    pub(super) fn is_list_empty(&self) -> bool {
        self.list.is_empty()
    }

    fn key(&self, key: usize) -> String {
        format!("{{resp{}}}{key}", self.number)
    }

    pub(super) fn arguments(&self, command: &Command) -> Vec<String> {
        let list = self.key(KEYS);
        let keys = (0..KEYS).map(|key| self.key(key));
        let (name, arguments) = match *command {
            Command::Select => ("SELECT", vec![self.database.to_string()]),
            Command::Get(key) => ("GET", vec![self.key(key)]),
            Command::Set(key, value) => ("SET", vec![self.key(key), value.to_string()]),
            Command::Del(key) => ("DEL", vec![self.key(key)]),
            Command::Mget => ("MGET", keys.collect()),
            Command::Mset(value) => {
                ("MSET", keys.flat_map(|key| [key, value.to_string()]).collect())
            }
            Command::LongDel(key) => (
                "DEL",
                (0..WINDOW)
                    .map(|n| format!("absent{}", n % ABSENT_KEYS))
                    .chain([self.key(key)])
                    .collect(),
            ),
            Command::Incr(key) => ("INCR", vec![self.key(key)]),
            Command::Rpush(value) => ("RPUSH", vec![list, value.to_string()]),
            Command::Lpop => ("LPOP", vec![list]),
            Command::Lrange => ("LRANGE", vec![list, "0".to_owned(), "-1".to_owned()]),
            Command::Blpop { timeout_ms } => {
                ("BLPOP", vec![list, format!("{}.{:03}", timeout_ms / 1000, timeout_ms % 1000)])
            }
            Command::Multi => ("MULTI", Vec::new()),
            Command::Exec => ("EXEC", Vec::new()),
        };
        [name.to_owned()].into_iter().chain(arguments).collect()
    }

    fn execute(&mut self, command: Command) -> Reply {
        let ok = Reply::Status("OK".to_owned());
        let bulk = |value: Option<i64>| value.map_or(Reply::Null, |n| Reply::Bulk(n.to_string()));
        if let Some(queued) = &mut self.transaction
            && !matches!(command, Command::Exec)
        {
            queued.push(command);
            return Reply::Status("QUEUED".to_owned());
        }
        match command {
            Command::Select => ok,
            Command::Get(key) => bulk(self.strings.get(&key).copied()),
            Command::Set(key, value) => {
                self.strings.insert(key, value);
                ok
            }
            Command::Del(key) | Command::LongDel(key) => {
                Reply::Integer(self.strings.remove(&key).is_some().into())
            }
            Command::Mget => {
                Reply::Array((0..KEYS).map(|key| bulk(self.strings.get(&key).copied())).collect())
            }
            Command::Mset(value) => {
                self.strings.extend((0..KEYS).map(|key| (key, value)));
                ok
            }
            Command::Incr(key) => {
                let value = self.strings.entry(key).or_default();
                *value += 1;
                Reply::Integer(*value)
            }
            Command::Rpush(value) => {
                self.list.push_back(value);
                Reply::Integer(self.list.len().try_into().unwrap_or(i64::MAX))
            }
            Command::Lpop => bulk(self.list.pop_front()),
            Command::Lrange => Reply::Array(self.list.iter().map(|n| bulk(Some(*n))).collect()),
            Command::Blpop { .. } => self.list.pop_front().map_or(Reply::Null, |value| {
                Reply::Array(vec![Reply::Bulk(self.key(KEYS)), bulk(Some(value))])
            }),
            Command::Multi => {
                self.transaction = Some(Vec::new());
                ok
            }
            Command::Exec => {
                let queued = self.transaction.take().unwrap_or_default();
                Reply::Array(queued.into_iter().map(|command| self.execute(command)).collect())
            }
        }
    }

    /// Checks that the replies are those of one dialogue after the other, in either order.
    ///
    /// # Errors
    /// The first wrong reply.
    pub(super) fn check(&mut self, dialogues: &[Dialogue<'_>]) -> Result<Verdict, String> {
        let before = self.clone();
        self.replay(dialogues.iter()).or_else(|_| {
            *self = before;
            self.replay(dialogues.iter().rev())
        })
    }

    /// Compares replies up to the first error, after which the state is unknown.
    fn replay<'a>(
        &mut self,
        dialogues: impl Iterator<Item = &'a Dialogue<'a>>,
    ) -> Result<Verdict, String> {
        let mut checked = 0;
        for Dialogue { commands, replies } in dialogues {
            for (position, (command, reply)) in commands.iter().zip(*replies).enumerate() {
                if reply.error().is_some_and(is_caused_by_fault) {
                    return Ok(Verdict { checked, is_complete: false });
                }
                let expected = self.execute(*command);
                if *reply != expected {
                    return Err(format!(
                        "command {position} of {commands:?} in database {} got {reply:?} instead of {expected:?}",
                        self.database
                    ));
                }
                checked += 1;
            }
        }
        Ok(Verdict { checked, is_complete: true })
    }
}

fn is_caused_by_fault(error: &str) -> bool {
    error.split(' ').next().is_some_and(|code| FAULT_CODES.contains(&code))
}
