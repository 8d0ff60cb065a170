//! This test measures the memory of its process, so no other may share the binary.
#![cfg(test)]
#![cfg(all(target_os = "linux", feature = "fjall"))]

use std::fs;
use std::sync::Arc;

use kvorum_engines::Fjall;
use kvorum_storage::{Disk, OpenEngine, RealDisk};

/// The memory of this process, in bytes.
fn resident() -> usize {
    let sizes = fs::read_to_string("/proc/self/statm").unwrap();
    sizes.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

#[test]
fn fjall_transaction_is_not_buffered_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&directory.path().join("store")).unwrap());
    let opener = Fjall { path: directory.path().join("fjall"), cache_bytes: 8 << 20 };
    let engine = opener.open(&disk, false).unwrap();
    let before = resident();
    let mut held = 0;
    engine
        .write(&mut |batch| {
            (0..4000_u32).try_for_each(|n| batch.put(&n.to_be_bytes(), &vec![n as u8; 50_000]))?;
            held = resident().saturating_sub(before);
            Ok(())
        })
        .unwrap();
    assert!(held < 50 << 20, "{held} bytes for a transaction of 200 MB");
}
