//! Commands that wait in their connection while databases are swapped or functions replaced.

use std::sync::Arc;

use kvorum_control::{ClusterState, ClusterView, Metadata};
use kvorum_node::NodeView;

use super::connect;
use super::world::World;

/// Publishes the layout with fences at its version.
fn publish(world: &World, fences: &[String], library: Option<(String, String)>) {
    let layout = world.layout().unwrap();
    let mut metadata = Metadata::genesis(&World::new().layout().unwrap());
    metadata.settings.extend(
        fences.iter().map(|name| (name.clone(), layout.version().to_string())).chain(library),
    );
    metadata.layout = layout;
    let cluster = ClusterState { metadata: metadata.into(), view: ClusterView::default() };
    world.cluster.replace(Some(Arc::new(cluster)));
}

fn two_databases() -> World {
    let world = World::new();
    connect().say("SELECT 2\nSET k two\nSELECT 3\nSET k three", &world);
    world
}

fn swap(world: &World) {
    let mut fences = Vec::new();
    world.edit_layout(|parts| {
        let [.., one, other] = &mut *parts.keyspaces else { unreachable!() };
        std::mem::swap(&mut one.name, &mut other.name);
        std::mem::swap(&mut one.database, &mut other.database);
        fences.extend([one.id, other.id].map(|id| format!("swapped.{}", id.0)));
    });
    publish(world, &fences, None);
}

fn load(world: &World, name: &str, result: u8) {
    let source = format!(
        "#!lua name=lib\nredis.register_function('{name}', function() return {result} end)"
    );
    let library = kvorum_script::load_library(source.into()).unwrap();
    world.edit_layout(|_| {});
    publish(world, &["functions-changed".to_owned()], Some(library.to_setting()));
}

#[test]
fn a_pipeline_stays_in_its_database_across_a_swap() {
    let world = two_databases();
    let mut connection = connect();
    connection.receive(b"SELECT 2\nGET k\nSET k new\n", &world);
    world.edit_layout(|_| {});
    connection.receive(b"", &world);
    swap(&world);
    assert_eq!(
        connection.say("GET k\nSELECT 3\nGET k", &world),
        "+OK $5 three +OK $3 new +OK $3 two"
    );
}

#[test]
fn commands_that_cannot_follow_a_swap_are_not_executed() {
    for lines in ["FLUSHDB", "MOVE k 0", "SET k new\nSELECT 0"] {
        let world = two_databases();
        let mut connection = connect();
        connection.receive(format!("SELECT 2\n{lines}\n").as_bytes(), &world);
        swap(&world);
        let replies = connection.say("SELECT 2\nGET k\nSELECT 3\nGET k", &world);
        assert!(
            replies.contains("was swapped") && replies.ends_with("three +OK $3 two"),
            "{replies}"
        );
    }
}

#[test]
fn a_swap_aborts_a_watch_in_a_database_that_is_not_selected() {
    let world = two_databases();
    let mut connection = connect();
    connection.say("SELECT 2\nWATCH k\nSELECT 3", &world);
    swap(&world);
    assert_eq!(connection.say("MULTI\nSET k new\nEXEC", &world), "+OK +QUEUED *-1");
}

#[test]
fn waiting_calls_run_the_new_function() {
    let world = World::new();
    let mut connection = connect();
    load(&world, "f", 1);
    connection.receive(b"FCALL f 1 k\nMULTI\nFCALL f 1 k\nFCALL f 1 k\n", &world);
    load(&world, "f", 2);
    assert_eq!(connection.say("EXEC", &world), ":2 +OK +QUEUED +QUEUED *2 :2 :2");

    connection.receive(b"FCALL f 1 k\nINCR k\n", &world);
    load(&world, "g", 3);
    let replies = connection.say("INCR k", &world);
    assert!(replies.starts_with('-') && replies.ends_with(":1 :2"), "{replies}");
}
