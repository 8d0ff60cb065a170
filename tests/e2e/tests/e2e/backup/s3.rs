//! A MinIO server on loopback, and the errors of S3 locations.

use std::process::{Command, Stdio};

use kvorum_e2e::{Plan, PortBlock, Process, http, until};
use tempfile::TempDir;

use super::{Location, say};
use crate::client_scripts::is_installed;

const USER: &str = "kvorum-test";
const PASSWORD: &str = "kvorum-test-password";

pub struct Minio {
    pub location: Location,
    _process: Process,
    ports: PortBlock,
    _directory: TempDir,
}

impl Minio {
    /// With the bucket `backups`. `None` if `minio` is not on the path.
    pub fn start() -> Option<Minio> {
        if !is_installed("minio") {
            return None;
        }
        let (directory, ports) = (TempDir::new().unwrap(), PortBlock::take());
        let (data, port) = (directory.path().join("data"), ports.of(1).http);
        std::fs::create_dir_all(data.join("backups")).unwrap();
        let mut command = Command::new("minio");
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]).arg(data);
        command.env_clear().env("PATH", std::env::var_os("PATH")?).env("HOME", directory.path());
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)]);
        // No second listener, and no outgoing connections.
        command.envs(
            ["MINIO_BROWSER", "MINIO_UPDATE", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")),
        );
        let process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::null()));
        until("MinIO is ready", || {
            http::get(port, "/minio/health/cluster").ok().filter(|answer| answer.status == 200)
        });
        let location =
            Location { name: "s3://backups/a prefix/".to_owned(), environment: Vec::new() }
                .with("AWS_ENDPOINT_URL", &format!("http://127.0.0.1:{port}"))
                .with("AWS_ACCESS_KEY_ID", USER)
                .with("AWS_SECRET_ACCESS_KEY", PASSWORD);
        Some(Minio { location, _process: process, ports, _directory: directory })
    }
}

#[test]
fn a_bucket_is_pruned_and_wrong_settings_are_named() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).start();
    let location = minio.location.at(&cluster);
    say(&cluster, "SET key value");
    location.run("create", 0);
    location.run("create", 0);
    let newest = location.list().remove(1);
    location.run("prune --keep 1 --yes", 0);
    assert_eq!(location.list(), [newest]);
    location.run("verify", 0);

    let elsewhere = Location { name: "s3://absent/prefix".to_owned(), ..location.clone() };
    elsewhere.fails("create", 1, "NoSuchBucket");
    location.with("AWS_SECRET_ACCESS_KEY", "wrong").fails("list", 1, "SignatureDoesNotMatch");
    let closed = format!("127.0.0.1:{}", minio.ports.of(2).http);
    location.with("AWS_ENDPOINT_URL", &format!("http://{closed}")).fails("list", 1, "refused");
    location.with("AWS_ENDPOINT_URL", &closed).fails("list", 1, "must be like http://");
}
