//! The reader against the fixtures, intact and damaged.
//!
//! Each fixture is a backup of a one-node cluster, taken with `--follow`. In format 1, `default`
//! held `greeting` and a hash, and the eventual keyspace `carts` one key. Then `later` was set, and
//! then `greeting` was deleted. In format 2, `before` was set, and then a script set 20 keys of 1 MB.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::TryStreamExt;
use kvorum_core::BatchOpKind;
use tempfile::TempDir;

use crate::block::Block;
use crate::file::{Codec, File, append_checksum};
use crate::fuzzing::{self, KEY};
use crate::names::Name;
use crate::reader::Reader;
use crate::{Error, Keys, Listing, Location, Retention, State, delete, list, verify};

/// A copy of a fixture.
struct Fixture {
    root: TempDir,
    location: Location,
    id: String,
    keys: Option<Keys>,
}

impl Fixture {
    async fn copy(kind: &str) -> Fixture {
        Fixture::copy_of("format-1", kind).await
    }

    async fn copy_of(format: &str, kind: &str) -> Fixture {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(format).join(kind);
        let directory = files(&source).remove(0);
        let root = TempDir::new().unwrap();
        let id = name(&directory).to_owned();
        fs::create_dir(root.path().join(&id)).unwrap();
        for file in files(&directory) {
            fs::copy(&file, root.path().join(&id).join(name(&file))).unwrap();
        }
        let url = format!("file://{}", root.path().display());
        let location = Location::open(&url, |_| ()).await.unwrap();
        Fixture { root, location, id, keys: Keys::parse(KEY).filter(|_| kind == "encrypted") }
    }

    fn path(&self, name: Name) -> PathBuf {
        self.root.path().join(name.path(&self.id))
    }

    fn files(&self) -> Vec<PathBuf> {
        files(&self.root.path().join(&self.id))
    }

    async fn listing(&self) -> Listing {
        list(&self.location, None).await.unwrap().remove(0)
    }

    async fn verify(&self) -> Result<(), Error> {
        verify(&self.location, &self.listing().await, self.keys.as_ref(), &|_| ()).await
    }

    async fn assert_refused(&self, file: &Path) {
        let error = self.verify().await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{}/{} ", self.id, name(file))), "{file:?}: {error}");
    }

    /// Writes content with a valid checksum.
    fn forge(&self, file: &Path, mut content: Vec<u8>) {
        append_checksum(&format!("{}/{}", self.id, name(file)), &mut content);
        fs::write(file, content).unwrap();
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(fs::read_dir(directory).unwrap().map(|one| one.unwrap().path()));
    files.sort();
    files
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

fn without_checksum(file: &Path) -> Vec<u8> {
    let bytes = fs::read(file).unwrap();
    bytes[..bytes.len() - 32].to_vec()
}

/// The changes of keys, sorted.
fn describe(blocks: &[Block]) -> Vec<String> {
    let ops = blocks.iter().flat_map(|block| block.batch.ops());
    let ops = ops.filter(|op| op.keyspace == op.keyspace.owner());
    let mut lines = Vec::from_iter(ops.map(|op| match op.kind {
        BatchOpKind::Put { key, header, .. } if header.value_type.is_collection() => {
            format!("{} of type {}", key.escape_ascii(), header.value_type.0)
        }
        BatchOpKind::Put { key, value, .. } => {
            format!("{}={}", key.escape_ascii(), value.escape_ascii())
        }
        BatchOpKind::Delete { key, .. } => format!("no {}", key.escape_ascii()),
        other => format!("{other:?}"),
    }));
    lines.sort();
    lines
}

#[tokio::test]
async fn format_1_stays_readable() {
    for kind in ["plain", "encrypted"] {
        let fixture = Fixture::copy(kind).await;
        fixture.verify().await.unwrap();
        let listing = fixture.listing().await;
        let keys = fixture.keys.as_ref();
        assert_eq!(listing.state, State::Complete);
        let reader = Reader::open(&fixture.location, &listing, keys, &|_| ()).await.unwrap();
        let mut dumps = Vec::new();
        for keyspace in reader.keyspaces() {
            let blocks: Vec<_> = reader.dump(keyspace).try_collect().await.unwrap();
            dumps.push(format!(
                "{} {} {:?}",
                keyspace.name,
                keyspace.is_strong(),
                describe(&blocks)
            ));
        }
        assert_eq!(
            dumps,
            [
                r#"default true ["greeting=hello", "profile of type 1"]"#,
                r#"carts false ["cart=3"]"#
            ]
        );

        let changes = async |at| reader.changes(at).try_collect::<Vec<_>>().await.unwrap();
        let all = changes(None).await;
        assert_eq!(describe(&all), ["later=yes", "no greeting"]);
        let first_ms = all[0].time_ms;
        assert!(listing.window().unwrap().contains(&first_ms));
        assert_eq!(describe(&changes(Some(first_ms)).await), ["later=yes"]);
        assert_eq!(changes(Some(first_ms - 1)).await, []);
    }
}

#[tokio::test]
async fn large_write_is_restored_whole_or_not_at_all() {
    let fixture = Fixture::copy_of("format-2", "plain").await;
    let mut counts = Vec::new();
    // The writer stops one segment earlier each time.
    for _ in 0..6 {
        let listing = fixture.listing().await;
        let reader = Reader::open(&fixture.location, &listing, None, &|_| ()).await.unwrap();
        let blocks: Vec<_> = reader.changes(None).try_collect().await.unwrap();
        let ops = blocks.iter().flat_map(|block| block.batch.ops());
        counts.push(ops.filter(|op| matches!(op.kind, BatchOpKind::Put { .. })).count());
        fs::remove_file(fixture.path(Name::Segment(listing.segments - 1))).unwrap();
    }
    assert_eq!(counts, [21, 21, 1, 1, 1, 1]);
}

#[tokio::test]
async fn corrupt_or_swapped_file_is_rejected_by_name() {
    for kind in ["plain", "encrypted"] {
        let fixture = Fixture::copy(kind).await;
        let files = fixture.files();
        for (file, other) in files.iter().zip(files.iter().cycle().skip(1)) {
            let bytes = fs::read(file).unwrap();
            let cut = [0, 9, 40, bytes.len() - 1].map(|len| bytes[..len].to_vec());
            let flipped = (0..bytes.len()).step_by(7).map(|at| {
                let mut bytes = bytes.clone();
                bytes[at] ^= 1;
                bytes
            });
            for damaged in flipped.chain(cut).chain([fs::read(other).unwrap()]) {
                fs::write(file, damaged).unwrap();
                fixture.assert_refused(file).await;
            }
            fs::write(file, bytes).unwrap();
        }
    }
}

#[tokio::test]
async fn a_missing_file_is_refused_by_name() {
    let fixture = Fixture::copy("plain").await;
    let last = fixture.path(Name::Segment(fixture.listing().await.segments - 1));
    for file in fixture.files().iter().filter(|file| **file != last) {
        let bytes = fs::read(file).unwrap();
        fs::remove_file(file).unwrap();
        fixture.assert_refused(file).await;
        let state = fixture.listing().await.state;
        assert_eq!(state == State::Unfinished, name(file) == "manifest");
        assert_ne!(state, State::Complete);
        fs::write(file, bytes).unwrap();
    }
}

#[tokio::test]
async fn the_times_before_a_missing_segment_stay_covered() {
    let fixture = Fixture::copy("plain").await;
    let whole = fixture.listing().await;
    fs::remove_file(fixture.path(Name::Segment(whole.segments - 2))).unwrap();
    let before = whole.window().unwrap();
    let after = fixture.listing().await.window().unwrap();
    assert!(after.start() == before.start() && after.end() < before.end());
}

#[tokio::test]
async fn a_forgery_with_a_valid_checksum_is_refused() {
    let fixture = Fixture::copy("encrypted").await;
    for file in fixture.files() {
        let bytes = fs::read(&file).unwrap();
        let mut content = without_checksum(&file);
        *content.last_mut().unwrap() ^= 1;
        fixture.forge(&file, content);
        fixture.assert_refused(&file).await;
        fs::write(file, bytes).unwrap();
    }
    let fixture = Fixture::copy("plain").await;
    let chunk = fixture.path(Name::Chunk(0));
    fixture.forge(&chunk, without_checksum(&fixture.path(Name::Chunk(1))));
    fixture.assert_refused(&chunk).await;
}

#[tokio::test]
async fn decryption_requires_matching_key() {
    let mut fixture = Fixture::copy("encrypted").await;
    let other = "ab".repeat(32);
    for keys in [None, Keys::parse(&other)] {
        fixture.keys = keys;
        fixture.assert_refused(&fixture.path(Name::Manifest)).await;
    }
    fixture.keys = Keys::parse(&format!("\u{feff}{other}\r\n\u{feff}{KEY}\r\n"));
    fixture.verify().await.unwrap();
    for wrong in ["", &KEY[1..], &format!("+{}", &KEY[1..]), &"é".repeat(32)] {
        assert!(Keys::parse(wrong).is_none(), "{wrong}");
    }
}

#[tokio::test]
async fn newer_format_and_oversized_body_are_rejected() {
    let fixture = Fixture::copy("plain").await;
    let manifest = fixture.path(Name::Manifest);
    let mut content = without_checksum(&manifest);
    content[8] = 6;
    fixture.forge(&manifest, content);
    assert!(matches!(fixture.verify().await, Err(Error::Unsupported { version: 6, .. })));

    let bomb = zstd::bulk::compress(&vec![0; 41 << 20], 1).unwrap();
    let mut content = [b"KVBACKUP\x01\0\0\0\0\0", &bomb[..]].concat();
    append_checksum("bomb", &mut content);
    let file = File::check("bomb".to_owned(), content.into()).unwrap();
    assert!(Codec { id: String::new(), cipher: None }.body(&file).is_err());
}

#[tokio::test]
async fn deleting_a_backup_leaves_the_files_of_others() {
    let fixture = Fixture::copy("plain").await;
    let directory = fixture.root.path().join(&fixture.id);
    for name in ["data-1", "manifest.bak", "manifest.0123abcd.tmp"] {
        fs::write(directory.join(name), "").unwrap();
    }
    delete(&fixture.location, &fixture.id).await.unwrap();
    assert_eq!(fixture.files(), ["data-1", "manifest.bak"].map(|name| directory.join(name)));
    assert!(list(&fixture.location, None).await.unwrap().is_empty());
}

#[tokio::test]
async fn unfinished_backup_expires_after_one_idle_day() {
    let fixture = Fixture::copy("plain").await;
    let whole = fixture.listing().await;
    let expires = async |hours: u64| {
        let listings =
            vec![Listing { state: State::Complete, ..fixture.listing().await }, whole.clone()];
        let now = SystemTime::now() + Duration::from_secs(hours * 3600);
        !Retention::default().expired(listings, now).is_empty()
    };
    assert!(expires(1).await);
    fs::remove_file(fixture.path(Name::Segment(whole.segments - 1))).unwrap();
    assert_eq!([expires(23).await, expires(25).await], [false, true]);
}

#[test]
fn the_fuzz_corpus_passes() {
    for file in files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/backup")) {
        let input = fs::read(file).unwrap();
        (0..=input.len()).for_each(|len| fuzzing::reader(&input[..len]));
    }
}
