//! Scenarios in which a keyspace is dropped or replaced while its replicas are cut off or behind.

use anyhow::{Context as _, bail, ensure};
use kvorum_control::{Command, Fence, FunctionChange, KeyspaceSpec, seals};
use kvorum_core::limits::MAX_DEADLINE;
use kvorum_core::{Consistency, Executed, FunctionLibrary, KeyspaceId, Mode, Op, Slot};

use super::scaling;
use crate::script::require;
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

const NAME: &str = "sealed";
/// The one that the checker of discarded keyspaces uses.
const PROBE: Probe = Probe::new(0, 20, 0);
/// The mode, and whether the keyspace is replaced instead of dropped.
const CASES: [(Mode, bool); 4] =
    [(Mode::Strong, false), (Mode::Strong, true), (Mode::Eventual, false), (Mode::Eventual, true)];

/// A keyspace that holds the probe.
struct Case {
    keyspace: KeyspaceId,
    /// The hosts of the probe, its leader first.
    replicas: [usize; 3],
    /// Another host.
    via: usize,
    command: Command,
}

/// Seven nodes have five metadata voters, so any two may be cut off.
pub(super) fn configure(settings: &mut Settings) {
    scaling::configure(settings, 7, settings.strong.partitions.min(2));
}

/// A command that fails leaves its keyspace in service, also if its node dies.
pub(super) fn refused_drop(world: &mut World) -> anyhow::Result<()> {
    for (mode, restores) in CASES {
        let case = prepare(world, mode, restores)?;
        let [first, second, _] = case.replicas;
        cut_off(world, &[first, second]);
        // The first attempt begins before anybody has noticed the cut.
        for _ in 0..2 {
            let ticket = world.discard(case.via, NAME, case.command.clone());
            let outcome = world.plan(ticket)?.map(drop);
            let is_refused = outcome.as_ref().is_err_and(|error| error.executed() == Executed::No);
            require!(DiscardedIsFenced, is_refused, "{:?}: {outcome:?}", case.command);
        }
        world.pass_ms(2_000)?;
        require!(ClusterSettles, !is_sealed(world, case.via), "a refusal leaves a seal");
        world.heal_network();
        verify(world, &case)?;

        world.discard(case.via, NAME, case.command.clone());
        world.wait("the keyspace is sealed", |world| is_sealed(world, first))?;
        world.crash(case.via, true);
        world.start(case.via);
        world.check_discarded()?;
        verify(world, &case)?;

        cut_off(world, &[first, second]);
        world.pass_ms(4_000)?;
        let plan = world.administer(case.via, Command::AcceptDataLoss(Box::new(case.command)))?;
        ensure!(plan.notes.iter().any(|note| note.contains("will be lost")), "{:?}", plan.notes);
        world.heal_network();
        clean_up(world, restores)?;
    }
    Ok(())
}

/// A majority is enough, and the others serve nothing once the command has returned.
pub(super) fn sealed_drop(world: &mut World) -> anyhow::Result<()> {
    for (mode, restores) in CASES {
        // One replica misses the seal, and another the change itself.
        let Case { replicas: [first, second, _], via, command, .. } =
            prepare(world, mode, restores)?;
        world.delay_metadata(first, true);
        let ticket = world.discard(via, NAME, command);
        world.wait("the keyspace is sealed", |world| is_sealed(world, second))?;
        world.delay_metadata(second, true);
        world.plan(ticket)??;
        world.pass_ms(3_000)?;
        world.probe_discarded();
        world.delay_metadata(first, false);
        world.delay_metadata(second, false);
        clean_up(world, restores)?;

        // The leader has a fresh lease, and only the others know that it is cut off.
        let Case { keyspace, replicas: [first, ..], via, command } =
            prepare(world, mode, restores)?;
        world.call(first, keyspace, PROBE.put())??;
        world.depose(first, false);
        let ticket = world.discard(via, NAME, command);
        world.plan(ticket)??;
        world.pass_ms(3_000)?;
        world.probe_discarded();
        world.heal_network();
        clean_up(world, restores)?;
    }
    Ok(())
}

/// A node that misses a swap takes one database for the other, so it must reach neither. Nor
/// may a node call a function whose deletion it has missed.
pub(super) fn missed_swap(world: &mut World) -> anyhow::Result<()> {
    let Case { keyspace, replicas: [leader, follower, third], via, .. } =
        prepare(world, Mode::Strong, false)?;
    let spec = |number| KeyspaceSpec {
        database: Some(Some(number)),
        replication: Some(3),
        ..KeyspaceSpec::default()
    };
    world.administer(via, Command::AlterKeyspace(NAME.to_owned(), spec(9)))?;
    world.administer(via, Command::CreateKeyspace("other".to_owned(), spec(10)))?;
    for stale in [leader, via] {
        world.pass_ms(3_000)?;
        world.delay_metadata(stale, true);
        world.administer(follower, Command::SwapDatabases(9, 10, 0))?;
        world.pass(Fence::GRACE * 2)?;
        let outcome = world.call(stale, keyspace, PROBE.put())?;
        require!(DiscardedIsFenced, outcome.is_err(), "host {stale} wrote to a swapped keyspace");
        world.delay_metadata(stale, false);
        world.pass_ms(5_000)?;
        world.call(stale, keyspace, PROBE.put())??;
    }
    // A follower read waits in its group until the node has caught up.
    for stale in [leader, third] {
        world.pass_ms(3_000)?;
        world.delay_metadata(stale, true);
        world.administer(follower, Command::SwapDatabases(9, 10, 0))?;
        world.pass_ms(3_000)?;
        let target = (keyspace, Some(Consistency::Follower));
        let read = world.send_at(stale, target, PROBE.get(), MAX_DEADLINE);
        world.pass_ms(1)?;
        world.delay_metadata(stale, false);
        let outcome = world.outcome(read)?;
        require!(DiscardedIsFenced, outcome.is_err(), "host {stale} read a swapped keyspace");
    }
    for stale in [leader, via] {
        miss_function_change(world, keyspace, stale, follower)?;
    }
    world.administer(via, Command::DropKeyspace("other".to_owned()))?;
    clean_up(world, true)
}

fn miss_function_change(
    world: &mut World,
    keyspace: KeyspaceId,
    stale: usize,
    via: usize,
) -> anyhow::Result<()> {
    let source = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    let library =
        FunctionLibrary { name: "lib".to_owned(), source: source.into(), functions: Vec::new() };
    let load = FunctionChange::Load {
        libraries: vec![library],
        replace: false,
        flush: false,
        with_variables: Vec::new(),
    };
    let id = format!("{:040}f", 0);
    let args = vec!["fcall".into(), id.into(), "1".into(), PROBE.key()];
    let spec = kvorum_commands::find(&args).context("there is no FCALL")?;
    let mut command = spec.command(args, usize::MAX).ok().context("the call is invalid")?;
    command.script = Some(source.into());
    let call = Op::Txn(kvorum_commands::Plan::command(command).txn);
    world.administer(via, Command::Functions(load))?;
    world.pass_ms(5_000)?;
    world.call(stale, keyspace, call.clone())??;
    world.delay_metadata(stale, true);
    world.administer(via, Command::Functions(FunctionChange::Flush))?;
    world.pass(Fence::GRACE * 2)?;
    let outcome = world.call(stale, keyspace, call)?;
    require!(DiscardedIsFenced, outcome.is_err(), "host {stale} called a deleted function");
    world.delay_metadata(stale, false);
    world.pass_ms(5_000)
}

/// Without seals, a command succeeds only if enough replicas have adopted the change itself.
pub(super) fn unsealed_change(world: &mut World) -> anyhow::Result<()> {
    let numbering = |number| {
        let spec = KeyspaceSpec { database: Some(number), ..KeyspaceSpec::default() };
        Command::AlterKeyspace(NAME.to_owned(), spec)
    };
    for mode in [Mode::Strong, Mode::Eventual] {
        for lagging in [1, 2] {
            let Case { replicas, via, .. } = prepare(world, mode, false)?;
            world.administer(via, numbering(Some(9)))?;
            world.settle()?;
            let base = world.versions.newest().version();
            let ticket = world.command(via, numbering(None));
            // These replicas confirm the announcement, and adopt nothing after it.
            let mut waiting: Vec<_> = replicas.into_iter().take(lagging).collect();
            while !waiting.is_empty() {
                world.wait("a replica adopts the announcement", |world| {
                    waiting.iter().any(|host| version(world, *host) > base)
                })?;
                let (announced, rest) =
                    waiting.iter().partition(|one| version(world, **one) > base);
                waiting = rest;
                announced.into_iter().for_each(|host| world.delay_metadata(host, true));
            }
            let outcome = world.plan(ticket)?.map(drop).map_err(|error| error.executed());
            world.pass_ms(3_000)?;
            let expected = if lagging == 1 { Ok(()) } else { Err(Executed::Unknown) };
            require!(DiscardedIsFenced, outcome == expected, "{lagging} lagging: {outcome:?}");
            // The number can be used again only if the change was confirmed.
            let ticket = world.command(via, numbering(Some(9)));
            let again = world.plan(ticket)?.map(drop);
            require!(DiscardedIsFenced, again.is_ok() == outcome.is_ok(), "then: {again:?}");
            replicas.into_iter().for_each(|host| world.delay_metadata(host, false));
            clean_up(world, true)?;
        }
    }
    Ok(())
}

fn prepare(world: &mut World, mode: Mode, restores: bool) -> anyhow::Result<Case> {
    let spec = KeyspaceSpec {
        mode: Some(mode),
        partitions: world.settings.script_partitions.map(u16::try_from).transpose()?,
        ..KeyspaceSpec::default()
    };
    world.administer(0, Command::CreateKeyspace(NAME.to_owned(), spec.clone()))?;
    if restores {
        world.administer(0, Command::Stage(NAME.to_owned(), spec))?;
    }
    world.settle()?;
    let keyspace = world.layout.keyspace_named(NAME).context("there is no keyspace")?.id;
    world.call(0, keyspace, PROBE.put())??;
    let partition = world.layout.partition_of(keyspace, Slot::of(&PROBE.key()));
    let replicas = match (mode, partition.map(|one| world.replica_hosts(one)).as_deref()) {
        (Mode::Strong, _) => world.roles(partition)?,
        (Mode::Eventual, Some(&[first, second, third])) => [first, second, third],
        (Mode::Eventual, _) => bail!("there are not three replicas"),
    };
    let command = world.publication(NAME).unwrap_or_else(|| Command::DropKeyspace(NAME.to_owned()));
    Ok(Case { keyspace, replicas, via: world.outsider(&replicas)?, command })
}

fn clean_up(world: &mut World, restores: bool) -> anyhow::Result<()> {
    world.settle()?;
    if restores {
        world.administer(0, Command::DropKeyspace(NAME.to_owned()))?;
    }
    Ok(())
}

/// Every replica takes writes again, and nothing is lost.
fn verify(world: &mut World, case: &Case) -> anyhow::Result<()> {
    world.settle()?;
    for host in case.replicas {
        let read = world.call(host, case.keyspace, PROBE.get())?;
        require!(NoAcknowledgedWriteLost, PROBE.is_in(&read), "host {host}: {read:?}");
        let written = world.call(host, case.keyspace, PROBE.put())?;
        require!(RecoversAfterHealing, written.is_ok(), "host {host}: {written:?}");
    }
    Ok(())
}

fn cut_off(world: &mut World, inside: &[usize]) {
    for other in (0..world.hosts.len()).filter(|host| !inside.contains(host)) {
        inside.iter().for_each(|one| world.cut_link(*one, other));
    }
}

fn is_sealed(world: &World, host: usize) -> bool {
    let metadata = world.hosts.get(host).and_then(|host| host.metadata.as_ref());
    metadata.is_some_and(|metadata| seals(metadata).next().is_some())
}

/// The metadata version that a host runs.
fn version(world: &World, host: usize) -> u64 {
    let metadata = world.hosts.get(host).and_then(|host| host.metadata.as_ref());
    metadata.map_or(0, |metadata| metadata.version())
}
