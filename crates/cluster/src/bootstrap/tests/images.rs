//! Restarts on an old image of a disk. Node 1 is rolled back, and only node 2 can tell.

use super::*;

/// Three nodes, and an image of the first from before node 2 saw it sync ten more
/// records. With `cold`, the image is from before that process started.
fn imaged(cold: bool) -> (World, Arc<Metadata>, Disk) {
    let (mut world, metadata) = World::with_metadata();
    let image = world.disks[0].clone();
    if cold {
        restart(&mut world, &metadata);
    }
    world.disks[0].durable.0 += 10;
    world.introduce(0, 1, true);
    (world, metadata, image)
}

/// Restarts node 1, which writes twenty records without meeting anybody.
fn restart(world: &mut World, metadata: &Arc<Metadata>) {
    world.start(0);
    world.processes[0].as_mut().unwrap().adopt(metadata);
    world.carry_out(0, false);
    world.disks[0].durable.0 += 20;
}

#[test]
fn image_restarted_past_its_watermark_rebuilds_once() {
    for (cold, restarts, asks) in [(false, 2, true), (true, 2, false), (true, 50, true)] {
        let (mut world, metadata, image) = imaged(cold);
        world.disks[0] = image;
        (0..restarts).for_each(|_| restart(&mut world, &metadata));
        if asks {
            world.introduce(0, 1, false);
            world.introduce(0, 1, true);
        } else {
            world.introduce(1, 0, true);
        }
        world.carry_out(0, false);
        assert!(world.rebuilt[0], "cold: {cold}, {restarts} restarts");
        world.processes[0].as_mut().unwrap().rebuilt();
        world.everybody_meets();
        restart(&mut world, &metadata);
        world.everybody_meets();
        assert!(world.served[0] && !world.rebuilt[0]);
    }
}

#[test]
fn rollback_evidence_survives_crash_during_first_hellos() {
    const STEPS: u32 = 6;
    let loses_evidence = |schedule: &u32| {
        let (mut world, metadata, image) = imaged(false);
        world.now = world.now + PERSIST_EVERY;
        world.carry_out(1, false);
        world.disks[0] = image;
        (0..2).for_each(|_| restart(&mut world, &metadata));
        for step in (0..4).map(|at| schedule / STEPS.pow(at) % STEPS) {
            match step {
                0 | 1 => world.introduce(0, 1, step == 0),
                2 => world.introduce(1, 0, true),
                3 => world.introduce(0, 2, true),
                // Whatever the Hellos did to the watermarks is durable, but no verdict is.
                _ => {
                    let at = usize::from(step == 4);
                    let due = world.processes[at].as_mut().unwrap().watermarks_due(world.now);
                    let stored = &mut world.disks[at].persisted.watermarks;
                    *stored = due.or(stored.take());
                    world.start(at);
                    world.processes[at].as_mut().unwrap().adopt(&metadata);
                }
            }
        }
        world.everybody_meets();
        !world.rebuilt[0]
    };
    let failures: Vec<u32> = (0..STEPS.pow(4)).filter(loses_evidence).collect();
    assert!(failures.is_empty(), "schedules {failures:?}");
}

#[test]
fn witness_tracks_intact_disk_from_second_hello() {
    let (mut world, metadata, _) = imaged(true);
    restart(&mut world, &metadata);
    let nonce = world.nonces;
    for follows in [false, true] {
        world.introduce(0, 1, true);
        let known = world.processes[1].as_ref().unwrap().watermarks.get(id(1)).unwrap();
        assert_eq!(known.nonce == nonce, follows);
    }
}

#[test]
fn intact_disk_restarts_cause_no_rebuild() {
    let (mut world, metadata, _) = imaged(true);
    (0..50).for_each(|_| restart(&mut world, &metadata));
    let format = |world: &World| world.disks[0].persisted.watermarks.as_ref().unwrap()[0];
    assert_eq!(format(&world), 3);
    world.now = world.now + PERSIST_EVERY;
    world.everybody_meets();
    assert!(world.served[0] && !world.rebuilt[0]);
    assert_eq!(format(&world), 1);
}

#[test]
fn peer_restart_and_disconnect_persist_immediately() {
    let (mut world, metadata, _) = imaged(false);
    world.carry_out(1, false);
    restart(&mut world, &metadata);
    world.introduce(1, 0, true);
    let now = world.now;
    let nonce = world.nonces;
    let witness = world.processes[1].as_mut().unwrap();
    assert!(witness.watermarks_due(now).is_some());
    witness.connected(id(1), nonce, now);
    witness.told(id(1), Lsn(1000));
    assert_eq!(witness.watermarks_due(now), None);
    witness.disconnected(id(1));
    assert!(witness.watermarks_due(now).is_some());
}

#[test]
fn a_stored_record_with_starts_stays_readable() {
    let stored = Bytes::from_static(include_bytes!("fixtures/watermarks-3"));
    let watermarks = Watermarks::decode(stored).unwrap();
    let me = Claim { log_id: 7, nonce: 72, start: 7, recovered: Lsn(200), settled: &[] };
    let known = Watermark { log_id: 7, nonce: 70, start: 5, durable: Lsn(100) };
    assert_eq!(watermarks.earlier_loss(me, &known).map(|(_, recovered)| recovered), Some(Lsn(90)));
}
