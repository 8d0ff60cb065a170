//! Fuzz corpora, seeded from traffic between shards. `KVORUM_BLESS=1 cargo test -p kvorum-shard
//! corpora` writes them again.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Action, Cursor, Op, PartitionId, ScanLimit, Slot, Step, Txn, Want};

use super::world::{World, get, id, put};
use crate::frame::HEADER;
use crate::fuzzing;
use crate::wire::Envelope;

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target)
}

/// What is said while clients write, read and scan.
#[derive(Default)]
struct Conversation {
    /// One frame of each kind, by what it begins with.
    frames: BTreeMap<String, Bytes>,
    /// What happens to node 1, as the target `peers` reads it.
    script: Vec<u8>,
}

impl Conversation {
    /// Adds an event to the script, unless that is long already.
    fn happens(&mut self, kind: u8, count: usize, body: &[u8]) {
        if self.script.len() + body.len() < 3500 {
            self.script.extend([kind + 8 * (count >> 8) as u8, count as u8]);
            self.script.extend(body);
        }
    }
}

fn conversation(mut world: World) -> Conversation {
    let mut said = Conversation::default();
    let add = Step { key: "n".into(), action: Action::Add(1), previous: true };
    let partition = PartitionId { placement: 0, number: 0 };
    let from = Cursor::start_of(Slot::default());
    let prefix = Bytes::new();
    let limit = ScanLimit { items: 10, bytes: 1000 };
    let scan = Op::Scan { partition, from, prefix, limit, want: Want::Value };
    let ops =
        [put("a", "1"), get("a"), Op::Delete { key: "a".into() }, Op::Txn(Txn::always(add)), scan];
    for step in 0..400 {
        if step % 10 == 0 {
            let node = id(step / 10 % 3 + 1);
            if node == id(1) {
                said.happens(5, step / 30 % 4, &[]);
            }
            world.ask(node, ops[step / 30 % ops.len()].clone());
            world.end_turn(node);
        }
        for stream in world.streams.keys().copied().collect::<Vec<_>>() {
            if let Some(frame) = world.streams[&stream].front() {
                said.frames.entry(kind(frame)).or_insert_with(|| frame.clone());
                let body = frame.get(HEADER..).unwrap_or_default();
                if stream.1 == id(1) && !body.is_empty() {
                    said.happens((stream.0.get() % 2) as u8, body.len(), body);
                }
            }
            world.deliver(stream);
        }
        for node in (1..=3).map(id) {
            world.sync(node);
        }
        said.happens(6, 0, &[]);
        world.pass(Duration::from_millis(5));
        said.happens(4, 1, &[]);
    }
    said
}

/// What the first envelope of a frame is.
fn kind(frame: &Bytes) -> String {
    let Some(mut body) =
        frame.get(HEADER..).filter(|body| !body.is_empty()).map(Bytes::copy_from_slice)
    else {
        return "acknowledgement".to_owned();
    };
    let text = format!("{:?}", Envelope::decode(&mut body));
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| {
        word.starts_with(|c: char| c.is_ascii_uppercase()) && !["Ok", "PartitionId"].contains(word)
    });
    words.take(3).collect::<Vec<_>>().join("-").to_lowercase()
}

#[test]
fn the_corpus_of_frames_holds() {
    let directory = corpus("peer_frames");
    if std::env::var_os("KVORUM_BLESS").is_some() {
        fs::create_dir_all(&directory).unwrap();
        fs::create_dir_all(corpus("peers")).unwrap();
        let worlds = [World::new(3, |_| {}), World::strong(3, |_| {})];
        for (number, (mode, world)) in (0..).zip(["eventual", "strong"].into_iter().zip(worlds)) {
            let Conversation { frames, script } = conversation(world);
            for (name, frame) in frames {
                fs::write(directory.join(format!("{mode}-{name}")), frame).unwrap();
            }
            fs::write(corpus("peers").join(mode), [&[number][..], &script].concat()).unwrap();
        }
    }
    let files = fs::read_dir(directory).unwrap();
    let inputs = files.map(|file| fs::read(file.unwrap().path()).unwrap());
    assert!(inputs.map(|input| fuzzing::frame(&input)).count() > 10);
}
