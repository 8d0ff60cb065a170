//! Supervision is tested with small shell scripts in the place of nodes.

use super::*;
use crate::dev::restart::PAUSE;

fn plan(directory: &tempfile::TempDir, script: &str) -> NodePlan {
    NodePlan {
        id: 2,
        program: "/bin/sh".into(),
        arguments: vec!["-c".into(), script.into()],
        log: directory.path().join("node2.log"),
        // Nobody answers there, so that the node never counts as serving.
        http: Http { address: "127.0.0.1:1".to_owned(), tls: None },
        cuttable: true,
        gateway: false,
    }
}

struct Supervised {
    events: mpsc::Receiver<Event>,
    orders: watch::Sender<RunState>,
    deeds: mpsc::Sender<Action>,
    cuts: watch::Sender<Cuts>,
    task: tokio::task::JoinHandle<()>,
}

fn start(plan: NodePlan) -> Supervised {
    let (events_tx, events) = mpsc::channel(16);
    let (orders, orders_rx) = watch::channel(RunState::Run);
    let (deeds, told) = mpsc::channel(16);
    let cuts = watch::Sender::new(Cuts::default());
    let channels = Channels { orders: orders_rx, deeds: told, cuts: cuts.subscribe() };
    let task = tokio::spawn(supervise(plan, Restarts::new(true), events_tx, channels));
    Supervised { events, orders, deeds, cuts, task }
}

async fn pid_of_next_start(supervised: &mut Supervised) -> i32 {
    match supervised.events.recv().await {
        Some(Event::Started { node: 2, pid }) => i32::try_from(pid).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn is_alive(pid: i32) -> bool {
    rustix::process::test_kill_process(Pid::from_raw(pid).unwrap()).is_ok()
}

#[tokio::test]
async fn a_killed_node_is_reported_and_started_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(plan(&directory, "echo first words; exec sleep 600"));
    let first = pid_of_next_start(&mut node).await;
    rustix::process::kill_process(Pid::from_raw(first).unwrap(), Signal::KILL).unwrap();
    match node.events.recv().await {
        Some(Event::Died {
            node: 2, death: Termination::Killed(9), next, hopeless: false, ..
        }) => {
            assert_eq!(next, Next::Restart(PAUSE));
        }
        other => panic!("{other:?}"),
    }
    let second = pid_of_next_start(&mut node).await;
    assert_ne!(first, second);
    node.orders.send(RunState::Stop).unwrap();
    node.task.await.unwrap();
    assert!(!is_alive(second));
}

#[tokio::test]
async fn startup_refusal_stays_down_and_reports_log_tail() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(plan(&directory, "echo the disk is not ours >&2; exit 78"));
    pid_of_next_start(&mut node).await;
    match node.events.recv().await {
        Some(Event::Died {
            death: Termination::Exited(78), next: Next::StayDown, tail, ..
        }) => {
            assert_eq!(tail, ["the disk is not ours"]);
        }
        other => panic!("{other:?}"),
    }
    drop(node.deeds);
    node.task.await.unwrap();
}

#[tokio::test]
async fn killed_node_stays_down_and_restarts_with_cuts() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = start(plan(&directory, "read cuts; echo $cuts; read cuts; exit 78"));
    let first = pid_of_next_start(&mut node).await;
    node.deeds.send(Action::Pause).await.unwrap();
    node.deeds.send(Action::Kill).await.unwrap();
    match node.events.recv().await {
        Some(Event::Died { death: Termination::Killed(9), next: Next::StayDown, .. }) => {}
        other => panic!("{other:?}"),
    }
    assert!(!is_alive(first));
    node.cuts.send_modify(|cuts| cuts.add(&[2], &[1, 3]));
    node.deeds.send(Action::Start).await.unwrap();
    pid_of_next_start(&mut node).await;
    while !std::fs::read_to_string(directory.path().join("node2.log")).unwrap().ends_with("1 3\n") {
        tokio::task::yield_now().await;
    }
    node.cuts.send_replace(Cuts::default());
    match node.events.recv().await {
        Some(Event::Died { death: Termination::Exited(78), tail, .. }) => assert_eq!(tail, ["1 3"]),
        other => panic!("{other:?}"),
    }
    node.orders.send(RunState::Stop).unwrap();
    node.task.await.unwrap();
}

#[tokio::test]
async fn node_ignoring_stop_is_killed_after_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let ready = directory.path().join("ready");
    let script =
        format!("trap '' TERM; mkfifo {0}; echo > {0}; while :; do sleep 1; done", ready.display());
    let mut node = start(plan(&directory, &script));
    let pid = pid_of_next_start(&mut node).await;
    // Reading the pipe returns once the shell has set its trap.
    while tokio::fs::read(&ready).await.is_err() {
        tokio::task::yield_now().await;
    }
    node.orders.send(RunState::Stop).unwrap();
    tokio::task::yield_now().await;
    assert!(is_alive(pid));
    node.orders.send(RunState::Kill).unwrap();
    node.task.await.unwrap();
    assert!(!is_alive(pid));
}

#[test]
fn the_last_lines_leave_out_empty_ones() {
    assert_eq!(last_lines("a\n\nb\nc\n", 2), ["b", "c"]);
    assert!(last_lines("", 2).is_empty());
}
