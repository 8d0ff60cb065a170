//! Leaders that die, hang or stop in order while counters are incremented.

use std::thread;
use std::time::Duration;

use kvorum_e2e::{Layout, Load, Plan, Pulse, on_both_layouts, until};

use crate::keyspaces::ports_without;

#[test]
fn unsharded_keyspace_survives_successive_leader_kills() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    for key in ["first", "second", "third"] {
        let victim = cluster.leader_of(key);
        let ports = ports_without(&cluster, victim);
        let pulse = Pulse::start(key, &ports);
        pulse.await_progress(50);
        cluster.node_mut(victim).kill();
        pulse.await_progress(50);
        pulse.stop().assert_counted(ports[0]);
        cluster.start_all();
    }
}

#[test]
#[ignore = "slow"]
fn leader_kill_leaves_other_partitions_unaffected() {
    let mut cluster = Plan::nodes(3).layout(Layout::Sharded).start();
    for victim in 1..=3 {
        cluster.await_spread();
        let ports = ports_without(&cluster, victim);
        let round = format!("without{victim}");
        let mut others = Vec::new();
        for other in (1..=3).filter(|id| *id != victim) {
            others.push(Pulse::start(&cluster.key_led_by(other, &round), &ports));
        }
        let own = Pulse::start(&cluster.key_led_by(victim, &round), &ports);
        own.await_progress(50);
        let survivor = victim % 3 + 1;
        let terms = cluster.node(survivor).metric("kvorum_raft_terms");
        cluster.node_mut(victim).kill();
        for pulse in &others {
            pulse.await_progress(50);
        }
        own.await_progress(50);
        until("the terms show that there were elections", || {
            (cluster.node(survivor).metric("kvorum_raft_terms") > terms).then_some(())
        });
        for pulse in others {
            let tally = pulse.stop();
            assert_eq!(tally.again, 0, "{tally:?}");
            tally.assert_flawless(ports[0]);
        }
        own.stop().assert_counted(ports[0]);
        cluster.start_all();
    }
}

#[test]
#[ignore = "slow"]
fn rolling_restart_under_load_fails_no_operation() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).start();
        cluster.await_spread();
        let ports = cluster.resp_ports();
        let mut pulses = Vec::new();
        for id in 1..=3 {
            // Each begins with another node.
            let mut order = ports.clone();
            order.rotate_left(id as usize - 1);
            if layout == Layout::Sharded {
                pulses.push(Pulse::start(&cluster.key_led_by(id, "led"), &order));
            }
            pulses.push(Pulse::start(&format!("counter{id}"), &order));
        }
        for id in 1..=3 {
            pulses.iter().for_each(|pulse| pulse.await_progress(50));
            cluster.node_mut(id).stop();
            pulses.iter().for_each(|pulse| pulse.await_progress(50));
            cluster.node_mut(id).start();
            cluster.await_whole();
        }
        pulses.iter().for_each(|pulse| pulse.await_progress(50));
        for pulse in pulses {
            pulse.stop().assert_flawless(ports[0]);
        }
    });
}

#[test]
#[ignore = "slow"]
fn resumed_leader_serves_no_stale_reads() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).start();
        let load = Load::start(&cluster.resp_ports());
        load.await_progress(200);
        for key in ["a", "b", "c"] {
            let id = cluster.leader_of(key);
            cluster.node(id).freeze();
            // Sleep, because it must be longer than an election takes.
            thread::sleep(Duration::from_secs(4));
            load.await_progress(200);
            cluster.node(id).thaw();
            load.await_progress(200);
        }
        cluster.await_whole();
        load.stop().verify(&cluster.resp_ports());
    });
}
