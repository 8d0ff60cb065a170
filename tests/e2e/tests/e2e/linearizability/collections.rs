//! Clients of lists, hashes and scripts, and the sequential specification of their history.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_replication::linearizability::{Act, Operation, is_linearizable};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng};

const CLIENTS: usize = 4;
/// An object, a list and a hash in one slot, is replaced after so many operations.
const OPERATIONS_PER_OBJECT: u64 = 50;
/// Increments a field of the undeclared hash by reading and writing it, and pops from the list.
const SCRIPT: &str = "
    local count = tonumber(redis.call('HGET', KEYS[1] .. ':hash', 'n') or 0) + 1
    redis.call('HSET', KEYS[1] .. ':hash', 'n', count)
    return {count, redis.call('LPOP', KEYS[1])}";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Push(u64),
    Pop,
    BlockingPop,
    Range,
    Increment,
    Get,
    Script,
}

/// A command and the numbers in its reply, if it had one.
#[derive(Debug)]
struct Call(Command, Option<Vec<u64>>);

impl Act for Call {
    type State = (VecDeque<u64>, u64);

    fn act(&self, before: &Self::State) -> Option<Self::State> {
        let (mut list, mut count) = before.clone();
        count += u64::from(matches!(self.0, Command::Increment | Command::Script));
        let reply: Vec<u64> = match self.0 {
            Command::Push(element) => {
                list.push_back(element);
                vec![list.len() as u64]
            }
            Command::Pop | Command::BlockingPop => list.pop_front().into_iter().collect(),
            Command::Range => list.iter().copied().collect(),
            Command::Increment | Command::Get => (count > 0).then_some(count).into_iter().collect(),
            Command::Script => [count].into_iter().chain(list.pop_front()).collect(),
        };
        self.1.as_ref().is_none_or(|told| *told == reply).then_some((list, count))
    }

    fn only_reads(&self) -> bool {
        matches!(self.0, Command::Range | Command::Get)
    }
}

/// What the clients share.
struct Run {
    ports: Vec<u16>,
    start: Instant,
    operations: AtomicU64,
    stopped: AtomicBool,
}

/// The operations of one client, each with its object.
type History = Vec<(u64, Operation<Call>)>;

/// Running clients.
pub struct Clients {
    run: Arc<Run>,
    threads: Vec<JoinHandle<History>>,
}

impl Clients {
    pub fn start(ports: Vec<u16>) -> Clients {
        let (operations, stopped) = Default::default();
        let run = Arc::new(Run { ports, start: Instant::now(), operations, stopped });
        let start = |client| {
            let run = Arc::clone(&run);
            thread::spawn(move || run.client(client))
        };
        Clients { threads: (0..CLIENTS).map(start).collect(), run }
    }

    /// Stops them, and checks their history.
    pub fn judge(mut self) {
        self.run.stopped.store(true, Ordering::Relaxed);
        let mut objects = BTreeMap::<u64, Vec<_>>::new();
        for (object, operation) in self.threads.drain(..).flat_map(|one| one.join().unwrap()) {
            objects.entry(object).or_default().push(operation);
        }
        for command in [Command::Pop, Command::BlockingPop, Command::Script] {
            let is_served = |Call(own, told): &Call| {
                *own == command && told.as_ref().is_some_and(|told| !told.is_empty())
            };
            let served = objects.values().flatten().filter(|one| is_served(&one.act)).count();
            assert!(served > 10, "{command:?} was served {served} times");
        }
        for (object, operations) in objects {
            let holds = is_linearizable(&operations, &Default::default());
            assert!(holds, "object {object} has no order:\n{operations:#?}");
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.run.stopped.store(true, Ordering::Relaxed);
    }
}

impl Run {
    /// Stays with one node until its connection fails.
    fn client(&self, client: usize) -> History {
        let mut history = Vec::new();
        for port in self.ports.iter().cycle().skip(client) {
            let mut connection = Resp::connect(*port).ok();
            loop {
                // Sleep, because the search for an order limits how much may happen at once.
                thread::sleep(Duration::from_millis(8));
                if self.stopped.load(Ordering::Relaxed) {
                    return history;
                }
                if !connection.as_mut().is_some_and(|resp| self.operate(resp, &mut history)) {
                    break;
                }
            }
        }
        history
    }

    /// Sends one command, and returns whether the connection still works.
    fn operate(&self, resp: &mut Resp, history: &mut History) -> bool {
        let number = self.operations.fetch_add(1, Ordering::Relaxed);
        let object = number / OPERATIONS_PER_OBJECT;
        let list = format!("{{{object}}}");
        let hash = format!("{{{object}}}:hash");
        // Long enough for a page of its own.
        let element = format!("{number:0200}");
        let (command, words) = match ChaCha8Rng::seed_from_u64(number).next_u32() % 10 {
            0..4 => (Command::Push(number), vec!["RPUSH", &list, &element]),
            4 => (Command::Pop, vec!["LPOP", &list]),
            5 => (Command::BlockingPop, vec!["BLPOP", &list, "0.05"]),
            6 => (Command::Range, vec!["LRANGE", &list, "0", "-1"]),
            7 => (Command::Increment, vec!["HINCRBY", &hash, "n", "1"]),
            8 => (Command::Get, vec!["HGET", &hash, "n"]),
            _ => (Command::Script, vec!["EVAL", SCRIPT, "1", &list]),
        };
        let now = || u64::try_from(self.start.elapsed().as_nanos()).unwrap();
        let began = now();
        let answer = resp.call(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        let told = match &answer {
            Ok(answer) if answer.is_not_executed() => return true,
            Ok(Answer::Error(text)) => {
                assert!(text.ends_with("the outcome is unknown"), "{text}");
                None
            }
            Ok(Answer::Array(popped)) if command == Command::BlockingPop => {
                Some(numbers(&popped[1]))
            }
            Ok(answer) => Some(numbers(answer)),
            Err(_) => None,
        };
        let ended = told.is_some().then(now);
        history.push((object, Operation { began, ended, act: Call(command, told) }));
        answer.is_ok()
    }
}

fn numbers(answer: &Answer) -> Vec<u64> {
    match answer {
        Answer::Null => Vec::new(),
        Answer::Integer(number) => vec![u64::try_from(*number).unwrap()],
        Answer::Bulk(digits) => vec![std::str::from_utf8(digits).unwrap().parse().unwrap()],
        Answer::Array(items) => items.iter().flat_map(numbers).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn checker_detects_lost_writes_and_double_pop() {
    let holds = |popped: &[u64], script: &[u64], rest: &[u64]| {
        let calls = [
            (Command::Push(7), &[1][..]),
            (Command::Push(8), &[2]),
            (Command::Push(9), &[3]),
            (Command::Increment, &[1]),
            (Command::BlockingPop, popped),
            (Command::Script, script),
            (Command::Range, rest),
        ];
        let history = (0..).step_by(2).zip(calls).map(|(began, (command, told))| Operation {
            began,
            ended: Some(began + 1),
            act: Call(command, Some(told.to_vec())),
        });
        is_linearizable(&history.collect::<Vec<_>>(), &Default::default())
    };
    assert!(holds(&[7], &[2, 8], &[9]));
    assert!(!holds(&[], &[2, 8], &[9]));
    assert!(!holds(&[7], &[2, 7], &[8, 9]));
    assert!(!holds(&[7], &[1, 8], &[9]));
}
