//! SLOWLOG and CLIENT KILL.

use super::*;

#[test]
fn xread_is_timed_unless_it_can_block() {
    for (option, logged) in [("", ":1"), ("BLOCK 0", ":0")] {
        let world = World::new();
        let mut connection = connect();
        connection.say("XADD s 1-1 f v", &world);
        connection.receive(format!("XREAD {option} STREAMS s 0\r\n").as_bytes(), &world);
        world.obey("advance 20");
        connection.settle(&world);
        assert_eq!(connection.say("SLOWLOG LEN", &world), logged);
    }
}
