//! The keyspaces that `kvorum dev --regions` creates, and the commands that try them.

use std::collections::BTreeMap;

use kvorum_client::{Change, Client, Consistency, KeyspaceSettings, Locality, Mode};

use super::regions::{NODES_PER_REGION, Regions};

/// Eventual, with replicas in every region and `local_quorum` as its default level.
const LOCAL: &str = "local";
/// Strong, with a leader region.
const GLOBAL: &str = "global";

/// Creates the keyspaces. Repeating it changes nothing. With `numbered` they are Redis databases.
///
/// # Errors
/// Those of the cluster.
pub async fn create(client: &Client, regions: &Regions, numbered: bool) -> anyhow::Result<()> {
    for (name, mut settings, number) in [(LOCAL, local(regions), 2), (GLOBAL, global(regions), 3)] {
        settings.database = numbered.then_some(Some(number));
        client.apply(&Change::CreateKeyspace(name.to_owned(), settings)).await?;
    }
    Ok(())
}

/// Whether both keyspaces exist. The user may have dropped them in an earlier run.
pub async fn exists(client: &Client) -> bool {
    let keyspaces = client.keyspaces().await.unwrap_or_default();
    [LOCAL, GLOBAL].iter().all(|name| keyspaces.iter().any(|keyspace| keyspace.name == *name))
}

/// The lines of the banner that describe the keyspaces and how to try them.
pub fn tour(regions: &Regions, program: &str, console: bool) -> Vec<String> {
    let mut entries =
        regions.names().filter_map(|name| Some((name, *regions.nodes_in(name).first()?)));
    let Some((home, near)) = entries.next() else { return Vec::new() };
    let (away, far) = entries.next().unwrap_or((home, near));
    let mut lines = vec![
        format!("Keyspace {LOCAL} is eventual and acknowledges at local_quorum."),
        format!("Keyspace {GLOBAL} is strong and has its leader in {home}."),
        format!("  {program} put --keyspace {LOCAL} --node {near} city Paris"),
        format!("  {program} get --keyspace {LOCAL} --node {far} city"),
        format!("  {program} put --keyspace {GLOBAL} --node {far} owner Ada"),
        format!("  {program} keyspace show {GLOBAL}"),
    ];
    if console && home != away {
        let strong = match regions.count() {
            2 => format!("{GLOBAL} has its majority in {home} and stops in {away}"),
            _ => format!("{GLOBAL} elects a leader outside {home}"),
        };
        lines.push(format!(
            "Type `cut {home}` here and repeat them: {LOCAL} works in every region,"
        ));
        lines.push(format!("{strong}. `heal` reconnects the regions."));
    }
    lines
}

fn local(regions: &Regions) -> KeyspaceSettings {
    let mut settings = KeyspaceSettings::default();
    settings.mode = Some(Mode::Eventual);
    // Every node holds every partition, so more would only slow the start.
    settings.partitions = Some(16);
    settings.regions = Some(replicas(regions, |_| NODES_PER_REGION));
    (settings.read_consistency, settings.read_locality) =
        (Some(Consistency::Quorum), Locality::Region);
    (settings.write_consistency, settings.write_locality) =
        (Some(Consistency::Quorum), Locality::Region);
    settings
}

fn global(regions: &Regions) -> KeyspaceSettings {
    // One voter per region, and more in the first to reach an odd number of at least three.
    let first = (regions.count() | 1).max(3) + 1 - regions.count();
    let mut settings = KeyspaceSettings::default();
    settings.mode = Some(Mode::Strong);
    settings.regions = Some(replicas(regions, |index| if index == 0 { first } else { 1 }));
    settings.leader_region = Some(regions.names().next().map(str::to_owned));
    settings
}

/// The replicas `wanted` for each region's index, but no more than it has nodes.
fn replicas(regions: &Regions, wanted: impl Fn(usize) -> u32) -> BTreeMap<String, u32> {
    let of = |(index, name): (usize, &str)| {
        let nodes = u32::try_from(regions.nodes_in(name).len()).unwrap_or(u32::MAX);
        (nodes > 0).then(|| (name.to_owned(), wanted(index).min(nodes)))
    };
    regions.names().enumerate().filter_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::super::regions::MAX_REGIONS;
    use super::*;

    #[test]
    fn keyspaces_fit_any_region_and_node_count() {
        for (count, nodes) in (1..=MAX_REGIONS).flat_map(|n| (n..=32).map(move |nodes| (n, nodes)))
        {
            let regions = Regions::spread(count, nodes);
            for settings in [local(&regions), global(&regions)] {
                let replicas = settings.regions.unwrap();
                assert_eq!(replicas.len(), count as usize);
                assert!(replicas.values().sum::<u32>() <= 15, "{replicas:?}");
                assert!(
                    replicas.iter().all(|(name, n)| *n as usize <= regions.nodes_in(name).len())
                );
            }
        }
        let voters = |count| global(&Regions::spread(count, 9)).regions.unwrap()["eu"];
        assert_eq!([1, 2, 3, 4, 5].map(voters), [3, 2, 1, 2, 1]);
    }
}
