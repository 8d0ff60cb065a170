//! An encrypted store: nothing of it can be read or exchanged without its keys, and these can be
//! replaced while it is in use.

use std::sync::{Arc, Mutex};

use kvorum_core::Mono;

use super::crashes::eventful_run;
use super::rig::{encrypted, get, no_parity, open, put, roomy, seed, seeds, small, sync};
use super::world::{Checked, Rng, World, check};
use super::write_once::{WriteOnce, Written};
use crate::{Disk as _, KeyStatus, MasterKey, OpenError, Options, SimDisk, Store, Survival};

/// Whether any file of the disk holds these bytes.
pub(super) fn holds(disk: &SimDisk, bytes: &[u8]) -> Option<String> {
    disk.list()
        .unwrap()
        .into_iter()
        .find(|name| disk.contents(name).unwrap().windows(bytes.len()).any(|part| part == bytes))
}

/// Turns until nothing is left to be done, with some writing meanwhile.
fn rest(store: &mut Store, from: u64) {
    for n in 0..400u64 {
        if let Some(work) = store.maintain(Mono(from + (n << 20))) {
            let done = work.run();
            store.work_done(done);
        }
        sync(store);
    }
}

fn fill(store: &mut Store, from: u64) {
    for n in from..from + 60 {
        let key = format!("secret key {}", n % 40);
        let value = [&b"secret value"[..], &[n as u8; 3000]].concat();
        put(store, key.as_bytes(), n, Some(&value)).unwrap();
        sync(store);
        if let Some(work) = store.maintain(Mono(n << 20)) {
            let done = work.run();
            store.work_done(done);
        }
        sync(store);
    }
}

#[test]
fn files_contain_no_plaintext_keys_or_values() {
    for (options, readable) in [(small(), true), (encrypted(), false)] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        fill(&mut store, 1);
        rest(&mut store, 1 << 40);
        assert!(store.stats().checkpoint.0 > 0 && store.stats().spares > 0);
        for secret in [&b"secret key"[..], b"secret value"] {
            assert_eq!(holds(&disk, secret).is_some(), readable, "{:?}", holds(&disk, secret));
        }
    }
}

/// Random lives of one store with power cuts, old images put back and new keys: whatever happens,
/// no key of a file encrypts two blocks with one nonce.
pub(super) fn nonces_are_used_once(options: &Options, number: u64) -> Checked {
    let disk = SimDisk::new();
    let written = Arc::<Mutex<Written>>::default();
    let mut rng = Rng::new(number);
    let mut image = disk.snapshot();
    for incarnation in 0..12 {
        let watched = WriteOnce { disk: disk.clone(), written: Arc::clone(&written) };
        let opened =
            Store::open(Arc::new(watched), options.clone(), seed(number << 8 | incarnation));
        let (mut store, _) = opened.map_err(|error| error.to_string())?;
        for n in 0..rng.below(80) {
            let value = vec![n as u8; rng.below(6000) as usize];
            put(&mut store, &[rng.below(9) as u8], n, Some(&value)).map_err(|it| it.to_string())?;
            sync(&mut store);
            if let Some(work) = store.maintain(Mono((incarnation << 40) + (n << 20))) {
                let done = work.run();
                store.work_done(done);
            }
            sync(&mut store);
        }
        drop(store);
        match rng.below(4) {
            0 => image = disk.snapshot(),
            1 | 2 => disk.restore(&image),
            _ => disk.power_cycle(Survival::Random(rng.next())),
        }
        written.lock().unwrap().check()?;
    }
    let nonces = written.lock().unwrap().nonces();
    check!(nonces > 100, "{nonces} blocks were encrypted");
    Ok(())
}

#[test]
fn no_nonce_is_used_twice_with_a_key() {
    for number in seeds(40) {
        nonces_are_used_once(&encrypted(), number).unwrap();
    }
}

/// A store is eventful while its data keys are replaced over and over; in the end one is left.
pub(super) fn keys_change(options: &Options, number: u64) -> Checked {
    let mut world = eventful_run(options, number, 600)?;
    world.disk.cut_power_at(u64::MAX);
    world.faulty = false;
    let before = world.store().key_status().ok_or("nothing is encrypted")?;
    one_key_is_left(&mut world)?;
    check!(world.store().rotate_key(), "an earlier change is not over");
    let after = one_key_is_left(&mut world)?;
    check!(after.data != before.data, "the data key is the same");
    world.kill()
}

/// Waits until a change of keys is over.
fn one_key_is_left(world: &mut World) -> Checked<KeyStatus> {
    for _ in 0..200 {
        world.settle()?;
        let status = world.store().key_status().ok_or("nothing is encrypted")?;
        if !status.pending && !status.has_former {
            check!(status.former_bytes == 0, "{status:?}");
            return Ok(status);
        }
    }
    Err(format!("a former key is still needed: {:?}", world.store().key_status()))
}

#[test]
fn data_key_rotation_completes_despite_crashes() {
    for options in [no_parity(encrypted()), roomy(encrypted())] {
        for number in seeds(8) {
            keys_change(&options, number).unwrap_or_else(|text| panic!("seed {number}: {text}"));
        }
    }
}

/// A store that was not encrypted is started with a master key.
pub(super) fn becomes_encrypted(options: &Options, number: u64) -> Checked {
    let plain = Options { master_keys: Vec::new(), ..options.clone() };
    let mut world = World::new(plain, number)?;
    for _ in 0..400 {
        world.step()?;
    }
    let readable = |world: &World| holds(&world.disk, b"a rather long key");
    check!(readable(&world).is_some(), "nothing was stored");
    world.options = options.clone();
    world.kill()?;
    for _ in 0..300 {
        world.step()?;
        if world.rng.one_in(60) {
            world.disk.cut_power_at(world.disk.calls() + 1 + world.rng.below(12));
        }
    }
    world.disk.cut_power_at(u64::MAX);
    one_key_is_left(&mut world)?;
    check!(readable(&world).is_none(), "{:?} can be read", readable(&world));
    world.kill()
}

#[test]
fn a_store_becomes_encrypted_by_and_by() {
    for number in seeds(8) {
        becomes_encrypted(&encrypted(), number)
            .unwrap_or_else(|text| panic!("seed {number}: {text}"));
    }
}

fn master(byte: u8) -> MasterKey {
    MasterKey::new(&[byte; 32])
}

#[test]
fn open_without_master_key_fails_without_writes() {
    let disk = SimDisk::new();
    drop(open(&disk, &encrypted(), 1));
    let calls = disk.calls();
    for master_keys in [vec![], vec![master(8)]] {
        let options = Options { master_keys, ..small() };
        let refused = Store::open(Arc::new(disk.clone()), options, seed(2)).err().unwrap();
        assert!(matches!(refused, OpenError::MasterKey { wanted } if wanted == master(7).id()));
        let name = master(7).id().to_string();
        assert!(name.len() == 16 && refused.to_string().contains(&name), "{refused}");
    }
    assert_eq!(disk.calls(), calls);
}

#[test]
fn new_master_key_rewraps_online_or_at_start() {
    let disk = SimDisk::new();
    let with = |master_keys| Options { master_keys, ..small() };
    let (mut store, _) = open(&disk, &with(vec![master(1)]), 1);
    put(&mut store, b"a", 1, Some(b"one")).unwrap();
    sync(&mut store);
    store.rewrap_keys(vec![master(2), master(1)]);
    assert!(store.key_status().unwrap().pending);
    rest(&mut store, 1 << 40);
    let status = store.key_status().unwrap();
    assert_eq!((status.master, status.pending), (master(2).id(), false));
    drop(store);
    drop(open(&disk, &with(vec![master(3), master(2)]), 2));
    let (mut store, _) = open(&disk, &with(vec![master(3)]), 3);
    assert_eq!(get(&mut store, b"a").unwrap().1, "one");
    drop(store);
    let former = Store::open(Arc::new(disk), with(vec![master(2)]), seed(4));
    assert!(matches!(former, Err(OpenError::MasterKey { .. })));
}

#[test]
fn keyring_survives_one_corrupt_copy_not_two() {
    let disk = SimDisk::new();
    drop(open(&disk, &encrypted(), 1));
    for copy in [0, 4096] {
        assert!(disk.flip("keyring", copy + 60, 1));
        let corrupted = disk.contents("keyring").unwrap();
        drop(open(&disk, &encrypted(), 2));
        let repaired = disk.contents("keyring").unwrap();
        assert!(repaired != corrupted && repaired[..4096] == repaired[4096..]);
    }
    disk.flip("keyring", 60, 1);
    disk.flip("keyring", 4096 + 60, 1);
    let refused = Store::open(Arc::new(disk.clone()), encrypted(), seed(3));
    assert!(matches!(&refused, Err(OpenError::Keyring(text)) if text.contains("corrupt")));
    disk.remove("keyring").unwrap();
    let refused = Store::open(Arc::new(disk), encrypted(), seed(3));
    assert!(matches!(refused, Err(OpenError::Keyring(text)) if text.contains(".log")));
}

#[test]
fn stale_keyring_copy_neither_loses_nor_revives_keys() {
    for (copy, rewraps) in [(0, false), (4096, false), (0, true), (4096, true)] {
        let disk = SimDisk::new();
        let mut options = encrypted();
        let (mut store, _) = open(&disk, &options, 1);
        put(&mut store, b"a", 1, Some(b"value")).unwrap();
        let retired = store.key_status().unwrap().data;
        let stale = disk.contents("keyring").unwrap();
        if rewraps {
            options.master_keys = vec![MasterKey::new(&[8; 32])];
            store.rewrap_keys(options.master_keys.clone());
        }
        store.rotate_key();
        super::rig::rest(&mut store);
        drop(store);
        disk.overwrite("keyring", copy, &stale[..4096]);
        let (mut store, recovery) = open(&disk, &options, 2);
        assert_eq!(recovery.corruption, None);
        assert_eq!(super::rig::get(&mut store, b"a").unwrap().1, "value");
        assert_ne!(store.key_status().unwrap().data, retired);
        let repaired = disk.contents("keyring").unwrap();
        assert_eq!(repaired[..4096], repaired[4096..]);
    }
}

/// Exchanges two blocks of files.
fn exchange(disk: &SimDisk, one: (&str, u64), other: (&str, u64)) {
    let block = |(name, block): (&str, u64)| {
        let at = block as usize * 4096;
        disk.contents(name).unwrap()[at..at + 4096].to_vec()
    };
    let first = block(one);
    let second = block(other);
    disk.open(one.0).unwrap().write_at(&second, one.1 * 4096).unwrap();
    disk.open(other.0).unwrap().write_at(&first, other.1 * 4096).unwrap();
}

#[test]
fn blocks_that_changed_places_are_no_blocks() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &no_parity(encrypted()), 1);
    for n in 1..40 {
        put(&mut store, &[n as u8], n, Some(&[n as u8; 3980])).unwrap();
        sync(&mut store);
    }
    drop(store);
    // Within a segment, and between two segments at the same place.
    for other in [("0000000001.log", 6), ("0000000002.log", 4)] {
        let image = disk.snapshot();
        exchange(&image, ("0000000001.log", 4), other);
        let (_, recovery) = open(&image, &no_parity(encrypted()), 2);
        assert!(recovery.corruption.is_some(), "{other:?}");
    }
}

#[test]
fn a_segment_of_another_node_is_refused() {
    let one = SimDisk::new();
    let two = SimDisk::new();
    drop(open(&one, &encrypted(), 1));
    drop(open(&two, &encrypted(), 2));
    let bytes = two.contents("0000000001.log").unwrap();
    let file = one.create("0000000002.log", bytes.len() as u64).unwrap();
    file.write_at(&bytes, 0).unwrap();
    one.remove("0000000001.log").unwrap();
    one.rename("0000000002.log", "0000000001.log").unwrap();
    let refused = Store::open(Arc::new(one), encrypted(), seed(3));
    assert!(matches!(refused, Err(OpenError::Keyring(text)) if text.contains("lacks")));
}
