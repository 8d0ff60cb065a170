//! Benchmark of RBAC decisions.
//!
//! Prints one tab-separated line per number of grants: a label, and the median nanoseconds to allow
//! and to deny. `cargo xtask bench security-operations` prints the figures as a table.

use std::error::Error;
use std::fmt::Write as _;
use std::hint::black_box;
use std::io::Write as _;
use std::time::Instant;

use kvorum_auth::Policy;
use kvorum_core::{Permissions, Verbs};

/// How often the time is taken; much of what else the machine does falls between two times.
const SAMPLES: usize = 2_001;
/// Keys that are asked for in turns, in each sample: so many that no branch is learnt by heart.
const KEYS: usize = 1_000;
const KEYSPACE: &str = "shop-eu";

type Outcome<T> = Result<T, Box<dyn Error>>;

/// A user whose role has so many grants, each for another part of the keys.
fn permissions(grants: usize) -> Outcome<Permissions> {
    let mut file = String::from("users.ann.roles = ['shop']\nroles.shop.grants = [\n");
    for part in 0..grants {
        writeln!(file, "  {{ keyspaces = 'shop-*', prefix = 'part{part}:', verbs = ['read'] }},")?;
    }
    file.push(']');
    let login = Policy::parse(&file)?.log_in("ann")?;
    Ok(login.identity.permissions().ok_or("a user has rights")?.clone())
}

/// The median nanoseconds of a decision about reading one of the keys, all of which must be `allowed`
/// or none.
fn decide(permissions: &Permissions, keys: &[String], allowed: bool) -> Outcome<f64> {
    let mut samples = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        let begun = Instant::now();
        let passed = |key: &&String| {
            black_box(permissions).allow(
                black_box(KEYSPACE),
                key.as_bytes(),
                black_box(Verbs::READ),
            )
        };
        let passed = keys.iter().filter(passed).count();
        samples.push(begun.elapsed().as_nanos() as f64 / keys.len() as f64);
        if passed != if allowed { keys.len() } else { 0 } {
            return Err("a wrong decision".into());
        }
    }
    samples.sort_unstable_by(f64::total_cmp);
    Ok(samples.get(SAMPLES / 2).copied().ok_or("a median")?)
}

fn main() -> Outcome<()> {
    for grants in [1, 10, 100] {
        let permissions = permissions(grants)?;
        // A stride without a factor in common with the number of grants mixes them.
        let key = |number: usize, part: &str| format!("{part}{}:{number:08}", number * 37 % grants);
        let keys = |part: &str| -> Vec<String> { (0..KEYS).map(|n| key(n, part)).collect() };
        let allowed = decide(&permissions, &keys("part"), true)?;
        let refused = decide(&permissions, &keys("park"), false)?;
        writeln!(std::io::stdout(), "{grants}\t{allowed:.1}\t{refused:.1}")?;
    }
    Ok(())
}
