//! Zeroed, stale and misdirected 4 KiB blocks in the files of each library.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::{KeyspaceId, Store as _};
use kvorum_storage::{Disk, RealDisk, Store};

use super::{all, compare, fill, open, record};

const BLOCK: usize = 4096;
const KEYS: u64 = 200;
/// Trials per engine.
const TRIALS: usize = 24;

/// A file's length, and its blocks that are not blank by their offsets.
type Sparse = (u64, BTreeMap<u64, Vec<u8>>);

/// The files under a directory.
struct Image(BTreeMap<PathBuf, Sparse>);

impl Image {
    fn of(directory: &Path) -> Image {
        let mut files = BTreeMap::new();
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                files.extend(Image::of(&path).0);
                continue;
            }
            let bytes = fs::read(&path).unwrap();
            let blocks = (0..).step_by(BLOCK).zip(bytes.chunks(BLOCK));
            let used = blocks.filter(|(_, block)| **block != [0; BLOCK][..block.len()]);
            let used = used.map(|(offset, block)| (offset, block.to_vec())).collect();
            files.insert(path, (bytes.len() as u64, used));
        }
        Image(files)
    }

    fn restore(&self, directory: &Path) {
        fs::remove_dir_all(directory).unwrap();
        for (path, (len, blocks)) in &self.0 {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let file = fs::File::create(path).unwrap();
            file.set_len(*len).unwrap();
            blocks.iter().for_each(|(offset, block)| file.write_all_at(block, *offset).unwrap());
        }
    }

    /// The used blocks of the files whose paths begin with `prefix`.
    fn blocks(&self, prefix: &Path) -> Vec<(&Path, u64, &[u8])> {
        let files = self.0.iter().filter(|(path, _)| path.starts_with(prefix));
        let blocks = files.flat_map(|(path, (_, blocks))| {
            blocks.iter().map(|(offset, block)| (path.as_path(), *offset, block.as_slice()))
        });
        blocks.collect()
    }
}

/// Reads every key, and returns whether the store is still up. No wrong answer may come before.
fn serves(store: &Store, version: u64, case: &str) -> bool {
    (0..KEYS).map(|n| record(n, version)).all(|expected| {
        let found = store.header(KeyspaceId::DEFAULT, expected.slot, &expected.key);
        let is_up = store.check_reads().is_ok();
        assert!(!is_up || found.map(|it| it.header) == Some(expected.header()), "{case}");
        is_up
    })
}

fn loses_nothing_to_a_bad_block(engine: usize, files: &str) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("node");
    let engine = &all(&root)[engine];
    let disk = || -> Arc<dyn Disk> { Arc::new(RealDisk::open(&root.join("store")).unwrap()) };
    let mut version = 0;
    let mut images = Vec::new();
    for start in [1, 2] {
        let mut store = open(&disk(), engine, start);
        // Until the table has two more transactions, and the log alone no longer suffices.
        let mut checkpoints = vec![store.stats().checkpoint];
        while checkpoints.len() < 3 || root.join("store/0000000001.log").exists() {
            version += 1;
            fill(&mut store, KEYS, version);
            checkpoints.push(store.stats().checkpoint);
            checkpoints.dedup();
        }
        drop(store);
        images.push(Image::of(&root));
    }
    let earlier = images[0].blocks(&root.join(files));
    let blocks = images[1].blocks(&root.join(files));
    let mut restored = 0;
    for trial in 0..TRIALS {
        let (path, offset, block) = blocks[trial * blocks.len() / TRIALS];
        // The most similar earlier block is the one that holds the same rows.
        let likeness = |other: &&[u8]| other.iter().zip(block).filter(|(a, b)| a == b).count();
        let others = earlier.iter().map(|it| it.2).filter(|other| *other != block);
        let (kind, bad) = match trial % 4 {
            0 => ("zeroed", &[][..]),
            1 => ("misdirected", blocks[(trial * 7 + 3) % blocks.len()].2),
            _ => ("stale", others.max_by_key(likeness).unwrap()),
        };
        let case = format!("{kind} block at {offset} of {}", path.display());
        let mut bad = bad.to_vec();
        bad.resize(block.len(), 0);
        images[1].restore(&root);
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&bad, offset).unwrap();
        let mut store = open(&disk(), engine, 3);
        if !serves(&store, version, &case) {
            drop(store);
            store = open(&disk(), engine, 4);
            assert!(serves(&store, version, &case), "it fails again: {case}");
        }
        compare(&mut store, KEYS, version);
        restored += store.stats().corrected;
    }
    assert!(restored > 0, "no block in use was hit");
}

#[test]
fn a_bad_block_of_redb_loses_nothing() {
    loses_nothing_to_a_bad_block(0, "store/engine.redb");
}

#[test]
fn a_bad_block_of_fjall_loses_nothing() {
    loses_nothing_to_a_bad_block(1, "fjall");
}

#[test]
fn a_bad_block_of_sqlite_loses_nothing() {
    loses_nothing_to_a_bad_block(2, "sqlite");
}
