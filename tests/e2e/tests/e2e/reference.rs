//! What four small systems promise, row by row: what gives it here, and what proves that.
//!
//! The table is the source of docs/internals/reference-systems.md. Most of its rows are tried against one
//! cluster; the others name a test that exists, or say that nobody has built this yet.

mod a3_store;
mod cloud_distributed_db;
mod distributed_key_value_store;
mod distributed_kv;
mod goals;
mod world;

use std::any::{Any, type_name};
use std::fmt::Write as _;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use world::World;

/// One of the systems.
struct System {
    name: &'static str,
    /// What it is, in a sentence.
    about: &'static str,
    rows: Vec<Row>,
}

/// Something that a system promises.
struct Row {
    promise: &'static str,
    /// The command, endpoint or setting that gives it here; why not, if nothing does.
    here: &'static str,
    proof: Proof,
}

enum Proof {
    /// It is tried now.
    Trial { module: &'static str, name: &'static str, run: Box<dyn Fn(&World)> },
    /// The test of this name in this file tries it.
    Test { file: &'static str, name: &'static str },
    /// This script tries it, which needs more than Rust.
    Script(&'static str),
    /// Nobody has built it.
    None,
}

/// A row that is tried now; it is named after the function that does so.
fn tried<F: Fn(&World) + 'static>(promise: &'static str, here: &'static str, run: F) -> Row {
    let mut path = type_name::<F>().rsplit("::");
    let name = path.next().expect("a name");
    let module = path.next().expect("a module");
    Row { promise, here, proof: Proof::Trial { module, name, run: Box::new(run) } }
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

/// A row that is owed.
const fn not_yet(promise: &'static str, why: &'static str) -> Row {
    Row { promise, here: why, proof: Proof::None }
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

impl Proof {
    /// # Errors
    /// What is wrong, in words.
    fn check(&self, world: &World) -> Result<(), String> {
        match self {
            Proof::Trial { run, .. } => {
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
            Proof::None => Ok(()),
        }
    }

    fn cell(&self) -> String {
        match self {
            Proof::Trial { module, name, .. } => {
                format!("[`{name}`](../../tests/e2e/tests/e2e/reference/{module}.rs)")
            }
            Proof::Test { file, name } => {
                let name =
                    if name.contains(' ') { (*name).to_owned() } else { format!("`{name}`") };
                format!("[{name}](../../{file})")
            }
            Proof::Script(file) => format!("[{file}](../../{file})"),
            Proof::None => String::new(),
        }
    }
}

/// What a panic said.
fn said(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked").to_owned()
}

const HEAD: &str = "\
# Reference systems

kvorum serves the [APIs of four small systems](../reference/protocols.md#compatibility-apis). Each row maps one of their
features to kvorum and names its test. This page is generated from the table in those tests:

```sh
cargo test --package kvorum-e2e reference                  # tries all rows; some seconds
KVORUM_BLESS=1 cargo test --package kvorum-e2e reference   # and writes this page
```
";

/// The page about all systems.
fn page(systems: &[System]) -> String {
    let mut page = HEAD.to_owned();
    for System { name, about, rows } in systems {
        let head = "| feature | in kvorum | test |\n|---|---|---|";
        writeln!(page, "\n## {name}\n\n{about}\n\n{head}").expect("a text takes more");
        for Row { promise, here, proof } in rows {
            let not_yet = if matches!(proof, Proof::None) { "not yet: " } else { "" };
            writeln!(page, "| {promise} | {not_yet}{here} | {} |", proof.cell()).expect("as above");
        }
    }
    page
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
                red.push(format!("{}: {}: {why}", system.name, row.promise));
            }
        }
    }
    assert!(red.is_empty(), "{} rows are red:\n{}", red.len(), red.join("\n"));
    let path = workspace().join("docs/internals/reference-systems.md");
    let made = page(&systems);
    if std::env::var_os("KVORUM_BLESS").is_some() {
        fs::write(&path, &made).expect("the page can be written");
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(written == made, "run this test once with KVORUM_BLESS=1: {} differs", path.display());
}
