//! Restarts and swapped disks in the middle of a rebuild. Node 3 has the index 2.

use std::collections::BTreeSet;

use super::*;

/// Three nodes. Node 3 has a new disk and has reset its replicas; the old disk is
/// returned.
fn mid_rebuild() -> (World, Disk) {
    let (mut world, _) = World::with_metadata();
    let original = world.disks[2].clone();
    world.wipe(2);
    world.everybody_meets();
    reset(&mut world);
    (world, original)
}

fn third(world: &mut World) -> &mut Bootstrap {
    world.processes[2].as_mut().unwrap()
}

fn reset(world: &mut World) {
    assert!(matches!(decision(world), Decision::Rebuild { .. }));
    third(world).replicas_reset();
    world.everybody_meets();
}

fn decision(world: &mut World) -> Decision {
    let now = world.now;
    third(world).decide(now)
}

/// Starts node 3 on a disk, and returns the one that it had.
fn swap(world: &mut World, disk: Disk) -> Disk {
    let removed = std::mem::replace(&mut world.disks[2], disk);
    world.start(2);
    world.everybody_meets();
    removed
}

#[test]
fn restart_resumes_rebuild_after_meeting_majority() {
    let (mut world, _) = mid_rebuild();
    for _ in 0..2 {
        world.start(2);
        assert!(matches!(decision(&mut world), Decision::Wait { .. }));
        world.everybody_meets();
        assert_eq!(decision(&mut world), Decision::Resume);
    }
    third(&mut world).rebuilt();
    world.everybody_meets();
    assert_eq!(decision(&mut world), Decision::Serve);
    assert_eq!(hello(world.processes[0].as_ref().unwrap(), 3).interim, None);
}

#[test]
fn earlier_mid_rebuild_image_is_not_resumed() {
    let (mut world, _) = mid_rebuild();
    let image = world.disks[2].clone();
    world.disks[2].durable.0 += 10;
    world.everybody_meets();
    // The peer's evidence outlasts its restart, and a crash of node 3 before it has stored the loss.
    world.now = world.now + Duration::from_secs(1);
    world.carry_out(0, false);
    let metadata = Arc::clone(third(&mut world).metadata().unwrap());
    world.start(0);
    world.processes[0].as_mut().unwrap().adopt(&metadata);
    world.disks[2] = image;
    world.start(2);
    for crash in [true, false] {
        world.introduce(2, 0, true);
        world.introduce(2, 0, true);
        world.carry_out(2, crash);
    }
    // The end of the resumed rebuild may be in flight.
    third(&mut world).rebuilt();
    assert!(matches!(decision(&mut world), Decision::Rebuild { .. }));
}

#[test]
fn no_resume_after_another_disk_served() {
    let (mut world, original) = mid_rebuild();
    let first = swap(&mut world, original);
    assert_eq!(decision(&mut world), Decision::Serve, "the complete log may come back");
    swap(&mut world, first);
    reset(&mut world);
    let mut other = world.disks[2].clone();
    world.wipe(2);
    world.everybody_meets();
    for _ in 0..3 {
        reset(&mut world);
        other = swap(&mut world, other);
    }
}

#[test]
fn original_disk_is_stale_until_replicas_log_it() {
    let (mut world, mut original) = mid_rebuild();
    // Starts that met nobody have taken its start number above that of the other disk.
    original.start += 3;
    let replacement = swap(&mut world, original);
    for _ in 0..2 {
        assert_eq!(decision(&mut world), Decision::Serve);
        assert_eq!(hello(world.processes[0].as_ref().unwrap(), 3).interim, None);
        assert!(third(&mut world).must_mark_stale());
        assert!(!third(&mut world).must_mark_stale());
        world.start(2);
        world.everybody_meets();
    }
    assert!(third(&mut world).must_mark_stale());
    third(&mut world).marked_stale();
    world.everybody_meets();
    world.start(2);
    world.everybody_meets();
    assert!(!third(&mut world).must_mark_stale());

    let original = swap(&mut world, replacement);
    reset(&mut world);
    swap(&mut world, original);
    assert!(third(&mut world).must_mark_stale(), "the other disk has served again");
}

#[test]
fn unannounced_finished_rebuild_is_not_stale() {
    let (mut world, _) = mid_rebuild();
    third(&mut world).rebuilt();
    world.carry_out(2, false);
    world.start(2);
    world.introduce(0, 2, true);
    world.everybody_meets();
    assert!(!third(&mut world).must_mark_stale());
}

#[test]
fn corruption_during_a_rebuild_starts_it_over() {
    let (mut world, _) = mid_rebuild();
    world.start(2);
    let me = Candidate { corrupted: true, ..third(&mut world).me.clone() };
    let process = Bootstrap::new(me, layout(3), world.disks[2].persisted.clone(), world.now);
    world.processes[2] = Some(process.unwrap());
    world.everybody_meets();
    assert!(matches!(decision(&mut world), Decision::Rebuild { .. }));
}

#[test]
fn disk_swapped_mid_rebuild_reuses_no_start_number() {
    let (mut world, original) = mid_rebuild();
    let mut used = BTreeSet::from([original.start, third(&mut world).start()]);
    let mut serve = |world: &mut World| {
        world.introduce(0, 2, false);
        world.carry_out(2, false);
        assert!(!matches!(decision(world), Decision::Wait { .. }));
        let start = third(world).start();
        assert!(used.insert(start), "start number {start} is used twice");
        world.everybody_meets();
    };
    let first = world.disks[2].clone();
    world.wipe(2);
    serve(&mut world);
    for disk in [first.clone(), original, first] {
        world.disks[2] = disk;
        world.start(2);
        serve(&mut world);
    }
}

#[test]
fn a_hello_carries_the_interim_watermark() {
    let (world, _) = mid_rebuild();
    let hello = hello(world.processes[0].as_ref().unwrap(), 3);
    assert!(hello.interim.is_some());
    let greeting = Greeting::Hello(Box::new(hello));
    assert_eq!(Greeting::decode(greeting.encode()), Ok(greeting));
}

#[test]
fn the_stored_records_of_a_rebuild_stay_readable() {
    let membership = Bytes::from_static(include_bytes!("fixtures/membership-5"));
    let membership = Membership::decode(membership).unwrap();
    assert!(membership.rebuilding && membership.replicas_reset);
    assert_eq!((membership.node, membership.start_offset), (id(3), 1));
    let watermarks = Bytes::from_static(include_bytes!("fixtures/watermarks-2"));
    let watermarks = Watermarks::decode(watermarks).unwrap();
    let starts = [watermarks.get(id(3)), watermarks.interim(id(3))].map(|mark| mark.unwrap().start);
    assert_eq!(starts, [1, 2]);
}
