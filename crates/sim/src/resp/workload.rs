//! Draws the RESP client's commands.

use super::STRONG;
use super::model::{Command, KEYS};
use crate::rng::Rng;

/// The commands of a round, for each of its connections.
pub(super) fn round(rng: &mut Rng, database: u16) -> Vec<Vec<Command>> {
    let is_strong = database == STRONG;
    if is_strong && rng.permille(250) {
        let pop = Command::Blpop { timeout_ms: rng.between(10, 1_000) };
        return vec![vec![Command::Select, pop], vec![Command::Select, Command::Rpush(value(rng))]];
    }
    let mut commands = vec![Command::Select];
    if rng.permille(40) {
        // The write must wait for the last key of the command before it.
        let key = rng.index(KEYS);
        commands.extend([Command::LongDel(key), Command::Set(key, value(rng))]);
    }
    for _ in 0..rng.between(1, 12) {
        match rng.between(0, 9) {
            0 if is_strong => {
                commands.push(Command::Multi);
                commands.extend((0..rng.between(1, 4)).map(|_| command(rng, true)));
                commands.push(Command::Exec);
            }
            1 if is_strong => commands.push(Command::Blpop { timeout_ms: rng.between(1, 50) }),
            _ => commands.push(command(rng, is_strong)),
        }
    }
    vec![commands]
}

/// A command that does not block. Eventual keyspaces have only the first five.
fn command(rng: &mut Rng, is_strong: bool) -> Command {
    let key = rng.index(KEYS);
    match rng.index(if is_strong { 9 } else { 5 }) {
        0 => Command::Get(key),
        1 => Command::Set(key, value(rng)),
        2 => Command::Del(key),
        3 => Command::Mget,
        4 => Command::Mset(value(rng)),
        5 => Command::Incr(key),
        6 => Command::Rpush(value(rng)),
        7 => Command::Lpop,
        _ => Command::Lrange,
    }
}

fn value(rng: &mut Rng) -> i64 {
    rng.between(0, 1_000_000_000).try_into().unwrap_or(0)
}
