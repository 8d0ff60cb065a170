//! Which package of the workspace may depend on which.
//!
//! The table is the architecture: pure siblings that do not know each other over one vocabulary
//! crate, tied together in exactly one crate that does I/O.

use super::{Dependency, DependencyKind, Package, Report, Rule, Tree};

/// A package and the packages of the workspace it may depend on.
type Row = (&'static str, &'static [&'static str]);

/// Every package of the workspace. An edge that is not here does not exist.
const ALLOWED: &[Row] = &[
    ("kvorum-core", &[]),
    ("kvorum-storage", &["kvorum-core"]),
    ("kvorum-engines", &["kvorum-storage"]),
    ("kvorum-control", &["kvorum-core"]),
    ("kvorum-script", &["kvorum-core"]),
    ("kvorum-commands", &["kvorum-core", "kvorum-rdb", "kvorum-script"]),
    ("kvorum-replication", &["kvorum-core", "kvorum-commands"]),
    ("kvorum-cluster", &["kvorum-core", "kvorum-control"]),
    ("kvorum-proto", &["kvorum-core"]),
    ("kvorum-shard", &["kvorum-core", "kvorum-commands", "kvorum-control", "kvorum-replication"]),
    (
        "kvorum-driver",
        &[
            "kvorum-core",
            "kvorum-control",
            "kvorum-cluster",
            "kvorum-replication",
            "kvorum-shard",
            "kvorum-storage",
        ],
    ),
    ("kvorum-tls", &["kvorum-core"]),
    (
        "kvorum-node",
        &[
            "kvorum-core",
            "kvorum-control",
            "kvorum-shard",
            "kvorum-driver",
            "kvorum-storage",
            "kvorum-engines",
            "kvorum-replication",
            "kvorum-cluster",
            "kvorum-proto",
            "kvorum-tls",
        ],
    ),
    ("kvorum-auth", &["kvorum-core", "kvorum-tls"]),
    ("kvorum-config", &["kvorum-core", "kvorum-node", "kvorum-auth", "kvorum-tls"]),
    (
        "kvorum-resp",
        &[
            "kvorum-core",
            "kvorum-commands",
            "kvorum-script",
            "kvorum-rdb",
            "kvorum-control",
            "kvorum-node",
            "kvorum-auth",
        ],
    ),
    (
        "kvorum-api",
        &[
            "kvorum-core",
            "kvorum-commands",
            "kvorum-control",
            "kvorum-proto",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-tls",
            "kvorum-config",
            "kvorum-resp",
            // For its feature `testing`.
            "kvorum-replication",
        ],
    ),
    (
        "kvorum-server",
        &[
            "kvorum-api",
            "kvorum-core",
            "kvorum-commands",
            "kvorum-control",
            "kvorum-proto",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-tls",
            "kvorum-config",
            "kvorum-resp",
        ],
    ),
    ("kvorum-client", &["kvorum-core", "kvorum-proto", "kvorum-tls"]),
    ("kvorum-backup", &["kvorum-core", "kvorum-client"]),
    ("kvorum-bench", &["kvorum-core", "kvorum-client"]),
    ("kvorum-rdb", &[]),
    ("kvorum-allocator", &[]),
    ("kvorum-migrate", &["kvorum-core", "kvorum-client", "kvorum-rdb"]),
    (
        "kvorum",
        &[
            "kvorum-allocator",
            "kvorum-backup",
            "kvorum-bench",
            "kvorum-migrate",
            "kvorum-core",
            "kvorum-server",
            "kvorum-client",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-tls",
        ],
    ),
    (
        "kvorum-sim",
        &[
            "kvorum-core",
            "kvorum-commands",
            "kvorum-script",
            "kvorum-control",
            "kvorum-storage",
            "kvorum-replication",
            "kvorum-cluster",
            "kvorum-shard",
            "kvorum-driver",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-resp",
        ],
    ),
    (
        "kvorum-costs",
        &[
            "kvorum-allocator",
            "kvorum-workloads",
            "kvorum-core",
            "kvorum-control",
            "kvorum-storage",
            "kvorum-replication",
            "kvorum-cluster",
            "kvorum-shard",
            "kvorum-driver",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-resp",
            "kvorum-api",
            "kvorum-script",
        ],
    ),
    ("kvorum-operator", &["kvorum-client", "kvorum-tls"]),
    ("kvorum-e2e", &["kvorum-core", "kvorum-proto", "kvorum-client"]),
    ("kvorum-workloads", &[]),
    ("xtask", &["kvorum-e2e", "kvorum-workloads"]),
    ("protobuf-build", &[]),
    (
        "kvorum-fuzz",
        &[
            "kvorum-backup",
            "kvorum-commands",
            "kvorum-migrate",
            "kvorum-rdb",
            "kvorum-core",
            "kvorum-script",
            "kvorum-storage",
            "kvorum-replication",
            "kvorum-cluster",
            "kvorum-shard",
            "kvorum-node",
            "kvorum-auth",
            "kvorum-config",
            "kvorum-resp",
            "kvorum-api",
        ],
    ),
];

/// Packages without I/O: the tests of any package below or beside them may use them as well,
/// because a test may put a neighbour on the other end without the product knowing it.
const PURE: [&str; 7] = [
    "kvorum-core",
    "kvorum-storage",
    "kvorum-commands",
    "kvorum-control",
    "kvorum-replication",
    "kvorum-cluster",
    "kvorum-shard",
];

/// Every edge between packages of the workspace is in the table.
///
/// Tests (dev-dependencies) may add any package without I/O, never node, server or the simulator.
#[derive(Debug)]
pub struct Edges;

impl Rule for Edges {
    fn name(&self) -> &'static str {
        "edges"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        for package in tree.packages() {
            let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == package.name) else {
                let found = format!("the package {} is not in the table of edges", package.name);
                let fix = "add it to ALLOWED in xtask/src/tidy/edges.rs and to ARCHITECTURE.md";
                report.add(&package.manifest, 1, found, fix);
                continue;
            };
            for dependency in &package.dependencies {
                check_edge(package, dependency, allowed, report);
            }
        }
    }
}

fn check_edge(package: &Package, dependency: &Dependency, allowed: &[&str], report: &mut Report) {
    let internal = ALLOWED.iter().any(|(name, _)| *name == dependency.name);
    let pure_test =
        dependency.kind == DependencyKind::Dev && PURE.contains(&dependency.name.as_str());
    if !internal || pure_test || allowed.contains(&dependency.name.as_str()) {
        return;
    }
    let found = format!("{} may not depend on {}", package.name, dependency.name);
    let fix = if allowed.is_empty() {
        "it depends on no package of the workspace: move what it needs into it, or the code that \
         needs both into a package above"
            .to_owned()
    } else {
        format!("it may depend on {}: move the code that needs both up", allowed.join(", "))
    };
    report.add(&package.manifest, dependency.line, found, fix);
}

/// Versions and features of dependencies are written once, in the root manifest.
#[derive(Debug)]
pub struct DeclaredOnce;

impl Rule for DeclaredOnce {
    fn name(&self) -> &'static str {
        "declared-once"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        for package in tree.packages() {
            for dependency in package.dependencies.iter().filter(|one| !one.inherited) {
                let found = format!("{} is declared here with its own version", dependency.name);
                let fix = "declare it under [workspace.dependencies] in the root Cargo.toml and \
                           inherit it with `NAME.workspace = true`";
                report.add(&package.manifest, dependency.line, found, fix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    fn manifest(name: &str, tables: &str) -> String {
        format!("[package]\nname = \"{name}\"\n{tables}")
    }

    #[test]
    fn reports_unlisted_edge_with_line() {
        let shard = manifest("kvorum-shard", "[dependencies]\nkvorum-storage.workspace = true\n");
        let seen = violations_of(&Edges, &[("crates/shard/Cargo.toml", &shard)]);
        assert_eq!(seen, ["crates/shard/Cargo.toml:4"]);
    }

    #[test]
    fn siblings_do_not_know_each_other() {
        let cluster =
            manifest("kvorum-cluster", "[dependencies]\nkvorum-replication.workspace = true\n");
        assert_eq!(violations_of(&Edges, &[("crates/cluster/Cargo.toml", &cluster)]).len(), 1);
    }

    #[test]
    fn dev_dependencies_may_add_only_pure_packages() {
        let pure =
            manifest("kvorum-shard", "[dev-dependencies]\nkvorum-storage.workspace = true\n");
        assert!(violations_of(&Edges, &[("crates/shard/Cargo.toml", &pure)]).is_empty());
        let above = manifest("kvorum-shard", "[dev-dependencies]\nkvorum-sim.workspace = true\n");
        assert_eq!(violations_of(&Edges, &[("crates/shard/Cargo.toml", &above)]).len(), 1);
    }

    #[test]
    fn reports_package_missing_from_table() {
        let unknown = manifest("kvorum-unknown", "");
        assert_eq!(violations_of(&Edges, &[("crates/s/Cargo.toml", &unknown)]).len(), 1);
    }

    #[test]
    fn a_version_outside_the_root_manifest_is_reported() {
        let own = manifest("kvorum-core", "[dependencies]\nbytes = \"1\"\n");
        let seen = violations_of(&DeclaredOnce, &[("crates/core/Cargo.toml", &own)]);
        assert_eq!(seen, ["crates/core/Cargo.toml:4"]);
    }
}
