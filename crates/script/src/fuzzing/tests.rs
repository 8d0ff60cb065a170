//! Replays the corpora of the fuzz targets, as they are and with random edits.

use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::{Index, select};

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target);
    fs::read_dir(directory).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap()).collect()
}

/// An input of the corpus in which bytes are replaced, inserted, copied or removed.
fn mutated(target: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let edits = prop::collection::vec((0..4, any::<Index>(), any::<Index>(), any::<u8>()), 1..5);
    (select(corpus(target)), edits).prop_map(|(mut input, edits)| {
        for (kind, at, from, byte) in edits {
            let at = at.index(input.len());
            let copied = *from.get(&input);
            match kind {
                0 => input[at] = byte,
                1 => input[at] = copied,
                2 => input.insert(at, copied),
                _ => _ = input.remove(at),
            }
        }
        input
    })
}

#[test]
fn the_corpora_hold() {
    corpus("cjson").iter().for_each(|input| super::cjson(input));
    corpus("cmsgpack").iter().for_each(|input| super::cmsgpack(input));
    corpus("struct").iter().for_each(|input| super::structs(input));
}

proptest! {
    #[test]
    fn mutated_json_holds(input in mutated("cjson")) {
        super::cjson(&input);
    }

    #[test]
    fn mutated_messagepack_holds(input in mutated("cmsgpack")) {
        super::cmsgpack(&input);
    }

    #[test]
    fn mutated_structs_hold(input in mutated("struct")) {
        super::structs(&input);
    }
}
