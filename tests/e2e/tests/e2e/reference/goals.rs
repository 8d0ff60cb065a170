//! What the documents of these systems name as goals, beyond what they have built.

use super::{System, tested};

pub fn system() -> System {
    let rows = vec![
        tested(
            "Failures are made on purpose, to see what survives them",
            "`kvorum dev` with `kill`, `pause` and `cut`; a simulation of whole clusters",
            "tests/e2e/tests/e2e/partitions.rs",
            "eventual_majority_serves_and_minority_catches_up",
        ),
        tested(
            "Encrypted connections",
            "`tls_cert`, `tls_key`, `tls_ca`; `kvorum cert`",
            "tests/e2e/tests/e2e/tls.rs",
            "every_client_reaches_a_cluster_with_certificates",
        ),
        tested(
            "Zones",
            "`zone`",
            "tests/e2e/tests/e2e/administration.rs",
            "drain_and_rebalance_keep_zones_distinct",
        ),
        tested(
            "Regions",
            "`region`; `--regions` and `--leader-region` of a keyspace; `local_quorum` and `local_one`",
            "tests/e2e/tests/e2e/wide_area.rs",
            "local_quorums_and_majority_survive_region_isolation",
        ),
    ];
    System { name: "Goals of several of them", rows }
}
