//! A random run: clients, an opening scenario in some seeds, then random faults.

use std::time::Duration;

use kvorum_control::Command;
use kvorum_shard::PageSizes;

use crate::mutations::Mutation;
use crate::rng::Rng;
use crate::scenarios::Scenario;
use crate::script;
use crate::settings::Settings;
use crate::trace::Trace;
use crate::world::{Outcome, World};

/// Scenarios that check liveness during a fault. That is possible only while no other fault is
/// active, so they come first.
const OPENINGS: [Scenario; 5] = [
    Scenario::CutLink,
    Scenario::FlappingNode,
    Scenario::LargeValues,
    Scenario::BitRot,
    Scenario::Refill,
];

/// Runs a seed for `duration` of virtual time. At least a third of that follows the opening.
///
/// # Errors
/// The opening scenario could not set up its fault.
pub fn run_seed(
    seed: u64,
    duration: Duration,
    mutation: Option<Mutation>,
    trace: Trace,
) -> anyhow::Result<Outcome> {
    let mut settings = Settings::draw(seed, duration);
    let opening = opening(seed);
    if let Some(scenario) = opening {
        scenario.configure(&mut settings);
    }
    if has_regions(seed) {
        settings.draw_regions(seed);
    }
    settings.resp_client = Rng::new(seed ^ 0x7265_7370).permille(400);
    // The Redis client's model knows no command that is too slow.
    if !settings.resp_client && Rng::new(seed ^ 0x6c69_6d69).permille(400) {
        settings.shard.raft.script_time_limit = Duration::from_millis(150);
    }
    if settings.shard.stopwatch.is_some() && !settings.resp_client {
        settings.strong.kill_permille = 100;
    }
    // The table is no file of the simulated disk, so it would outlive a wipe.
    let keeps_disks = !settings.faults.disks && opening.is_none();
    settings.index_on_disk = keeps_disks && Rng::new(seed ^ 0x7461_626c).permille(250);
    // With tiny parts, ordinary transactions and commands span entries.
    let mut large = Rng::new(seed ^ 0x7370_616e);
    if large.permille(600) {
        let raft = &mut settings.shard.raft;
        raft.part_bytes = large.pick(&[16, 64, 512]).copied().unwrap_or(1);
        raft.spanning_bytes = 8 * raft.part_bytes;
    }
    // With tiny pages, ordinary values have pages, deltas and unlinked subtrees.
    let mut pages = Rng::new(seed ^ 0x7061_6765);
    // A read of a paged string counts as 256 KiB, which is all that a short queue holds.
    if pages.permille(600) && settings.shard.max_pending_bytes > 256 << 10 {
        // Each page costs a record, and the longest value must still fit into an entry.
        let string_page = (settings.shard.raft.max_write_bytes / 64).next_power_of_two();
        // The quota must fill before its values expire, which hundreds of pages each would prevent.
        let string_page =
            string_page.max(if opening == Some(Scenario::Refill) { 8 << 10 } else { 64 });
        settings.shard.page_sizes = PageSizes { string_page, ..PageSizes::TINY };
    }
    let mut cache = Rng::new(seed ^ 0x636f_6c64);
    settings.page_cache_blocks = cache.pick(&[4, 16, 64]).copied().filter(|_| cache.permille(500));
    settings.leave_out(mutation);
    let mut world = World::new(seed, settings, trace)?;
    let end = world.now + duration;
    world.begin();
    if let Some(scenario) = opening {
        scenario.play(&mut world)?;
        for name in script::NAMES {
            world.command(0, Command::DropKeyspace(name.to_owned()));
        }
    }
    let end = end.max(world.now + duration / 3);
    Ok(world.run_until(end))
}

/// Whether the cluster of a seed spans regions.
#[must_use]
pub fn has_regions(seed: u64) -> bool {
    opening(seed).is_none() && Rng::new(seed ^ 0x0077_616e).permille(120)
}

fn opening(seed: u64) -> Option<Scenario> {
    let is_replicated = Settings::draw(seed, Duration::ZERO).replicas > 1;
    let mut rng = Rng::new(seed ^ 0x6f70_656e);
    rng.pick(&OPENINGS).copied().filter(|_| is_replicated && rng.permille(200))
}
