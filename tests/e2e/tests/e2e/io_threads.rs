//! Sessions on different I/O threads, which must behave as if they shared one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Plan, until};

fn start() -> Cluster {
    Plan::nodes(1).with("io_threads", "3").start()
}

#[test]
fn killed_or_unblocked_client_gets_no_later_element() {
    let cluster = start();
    let mut admin = cluster.node(1).resp();
    for round in 0..40 {
        let mut worker = cluster.node(1).resp();
        worker.push(&[b"CLIENT", b"ID"]);
        worker.push(&[b"BLPOP", b"jobs", b"0"]);
        worker.flush().unwrap();
        let Answer::Integer(id) = worker.receive().unwrap() else { panic!("no id") };
        let id = id.to_string();
        until("the worker is blocked", || {
            let list = admin.say(&["CLIENT", "LIST", "ID", &id]);
            String::from_utf8_lossy(list.value()?).contains("flags=b").then_some(())
        });
        let interrupt: Vec<&[u8]> = match round % 2 {
            0 => vec![b"CLIENT", b"KILL", b"ID", id.as_bytes()],
            _ => vec![b"CLIENT", b"UNBLOCK", id.as_bytes()],
        };
        let replies = admin.pipeline(&[interrupt, vec![b"RPUSH", b"jobs", b"job"]]);
        assert_eq!(replies, [Answer::Integer(1), Answer::Integer(1)]);
        assert_eq!(admin.say(&["LPOP", "jobs"]).value(), Some(&b"job"[..]), "round {round}");
    }
}

#[test]
#[ignore = "slow"]
fn disconnected_client_gets_no_later_element() {
    let cluster = start();
    let mut producer = cluster.node(1).resp();
    for round in 0..150 {
        let mut worker = cluster.node(1).resp();
        worker.push(&[b"BLPOP", b"jobs", b"0"]);
        worker.flush().unwrap();
        until("the worker is blocked", || {
            let list = producer.say(&["CLIENT", "LIST"]);
            String::from_utf8_lossy(list.value()?).contains("flags=b").then_some(())
        });
        // This keeps the worker's thread from reaching the end of the stream at once.
        worker.push(&[b"ECHO", &[b'x'; 8000]]);
        worker.flush().unwrap();
        worker.close().unwrap();
        assert_eq!(producer.say(&["RPUSH", "jobs", "job"]), Answer::Integer(1));
        assert_eq!(producer.say(&["LPOP", "jobs"]).value(), Some(&b"job"[..]), "round {round}");
    }
}

#[test]
fn every_counted_message_precedes_the_end_of_its_subscription() {
    let cluster = start();
    let mut publisher = cluster.node(1).resp();
    let mut subscriber = cluster.node(1).resp();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let counted = scope.spawn(|| {
            let burst = vec![vec![&b"PUBLISH"[..], b"channel", b"message"]; 20];
            let bursts = (0..5000).take_while(|_| !is_done.load(Ordering::Relaxed));
            let replies = bursts.flat_map(|_| publisher.pipeline(&burst));
            replies.filter(|reply| *reply == Answer::Integer(1)).count()
        });
        let mut received = 0;
        for _ in 0..300 {
            assert_eq!(kind(&subscriber.say(&["SUBSCRIBE", "channel"])), b"subscribe");
            let mut next = subscriber.say(&["UNSUBSCRIBE"]);
            while kind(&next) == b"message" {
                received += 1;
                next = subscriber.receive().unwrap();
            }
        }
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(received, counted.join().unwrap());
    });
}

fn kind(push: &Answer) -> &[u8] {
    let Answer::Array(items) = push else { panic!("{push:?}") };
    items[0].value().unwrap()
}
