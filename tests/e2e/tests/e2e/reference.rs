//! Checks that kvorum has the features of the four systems whose APIs it serves.
//!
//! Each row is one feature. It is tried against a shared cluster, or names the test that covers it.

mod a3_store;
mod cloud_distributed_db;
mod distributed_key_value_store;
mod distributed_kv;
mod goals;
mod world;

use std::any::Any;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use world::World;

/// One of the systems.
struct System {
    name: &'static str,
    rows: Vec<Row>,
}

/// Something that a system promises.
struct Row {
    promise: &'static str,
    /// The command, endpoint or setting that gives it here.
    here: &'static str,
    proof: Proof,
}

enum Proof {
    /// It is tried now.
    Trial(Box<dyn Fn(&World)>),
    /// The test of this name in this file tries it.
    Test { file: &'static str, name: &'static str },
    /// This script tries it, which needs more than Rust.
    Script(&'static str),
}

/// A row that is tried now.
fn tried<F: Fn(&World) + 'static>(promise: &'static str, here: &'static str, run: F) -> Row {
    Row { promise, here, proof: Proof::Trial(Box::new(run)) }
}

/// A row that another test proves.
const fn tested(
    promise: &'static str,
    here: &'static str,
    file: &'static str,
    name: &'static str,
) -> Row {
    Row { promise, here, proof: Proof::Test { file, name } }
}

/// A row that a script proves.
const fn scripted(promise: &'static str, here: &'static str, file: &'static str) -> Row {
    Row { promise, here, proof: Proof::Script(file) }
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

impl Proof {
    /// # Errors
    /// What is wrong, in words.
    fn check(&self, world: &World) -> Result<(), String> {
        match self {
            Proof::Trial(run) => {
                catch_unwind(AssertUnwindSafe(|| run(world))).map_err(|panic| said(&*panic))
            }
            Proof::Test { file, name } => {
                let text = fs::read_to_string(workspace().join(file)).unwrap_or_default();
                let forms = [format!("fn {name}("), format!("def {name}("), format!("(\"{name}\"")];
                let found = forms.iter().any(|form| text.contains(form));
                found.then_some(()).ok_or_else(|| format!("there is no test {name} in {file}"))
            }
            Proof::Script(file) => {
                let found = workspace().join(file).is_file();
                found.then_some(()).ok_or_else(|| format!("there is no {file}"))
            }
        }
    }
}

/// What a panic said.
fn said(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked").to_owned()
}

#[test]
fn every_reference_system_claim_holds() {
    let systems = [
        a3_store::system(),
        distributed_kv::system(),
        cloud_distributed_db::system(),
        distributed_key_value_store::system(),
        goals::system(),
    ];
    let world = World::start();
    let mut red = Vec::new();
    for system in &systems {
        for row in &system.rows {
            if let Err(why) = row.proof.check(&world) {
                red.push(format!("{}: {} ({}): {why}", system.name, row.promise, row.here));
            }
        }
    }
    assert!(red.is_empty(), "{} rows are red:\n{}", red.len(), red.join("\n"));
}
