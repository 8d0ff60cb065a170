//! Nodes with certificates: what they refuse to be, and whom they take for one of theirs.

use std::fs;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd,
};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{CertificateAuthority, Issued};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn authority(cluster: &str) -> (CertificateAuthority, String) {
    let Issued { cert, key } = CertificateAuthority::found(cluster, YEAR).unwrap();
    (CertificateAuthority::open(&cert, &key).unwrap(), cert)
}

/// The files of a certificate that `signer` has made, of which `trusted` is the CA.
fn files(dir: &TempDir, signer: &CertificateAuthority, who: (Role, &str), trusted: &str) -> Files {
    let issued = signer.issue(who, &[], YEAR, None).unwrap();
    let write = |name: &str, content: &str| {
        let path = dir.path().join(format!("{}.{name}", who.1));
        fs::write(&path, content).unwrap();
        path
    };
    Files {
        cert: write("crt", &issued.cert),
        key: write("key", &issued.key),
        ca: write("ca", trusted),
    }
}

#[test]
fn invalid_own_certificate_is_refused_at_open() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, ca) = authority("a");
    let (theirs, _) = authority("a");
    let refused = |files: Files, cluster: &str, name: &str| {
        NodeTls::open(files, cluster, name).unwrap_err().to_string()
    };
    let own = files(&dir, &ours, (Role::Node, "node-1"), &ca);
    assert!(NodeTls::open(own.clone(), "a", "node-1").is_ok());
    let text = refused(own.clone(), "a", "node-2");
    assert!(text.contains("for node node-1 of the cluster a, and this is node node-2"), "{text}");
    assert!(refused(own.clone(), "b", "node-1").contains("of the cluster b"));
    let user = files(&dir, &ours, (Role::User, "alice"), &ca);
    assert!(refused(user.clone(), "a", "alice").contains("for user alice"));
    let foreign = files(&dir, &theirs, (Role::Node, "node-3"), &ca);
    assert!(refused(foreign, "a", "node-3").contains("not signed by a CA in tls_ca"));
    let mixed = Files { key: user.key, ..own.clone() };
    assert!(refused(mixed, "a", "node-1").contains("node-1.crt"));
    let text = refused(Files { ca: dir.path().join("none"), ..own }, "a", "node-1");
    assert!(text.contains("none cannot be read"), "{text}");
}

#[test]
fn files_that_are_of_no_use_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, ca) = authority("a");
    let own = files(&dir, &ours, (Role::Node, "node-1"), &ca);
    let tls = NodeTls::open(own.clone(), "a", "node-1").unwrap();
    assert_eq!(tls.reload(), Ok(false));
    let until = tls.until();
    fs::write(&own.cert, "half a certifica").unwrap();
    assert!(tls.reload().is_err());
    assert_eq!(tls.until(), until);
    let key = fs::read_to_string(&own.key).unwrap();
    let renewed = ours.issue((Role::Node, "node-1"), &[], YEAR / 2, Some(&key)).unwrap();
    fs::write(&own.cert, renewed.cert).unwrap();
    assert_eq!(tls.reload(), Ok(true));
    assert!(tls.until() < until);
}

/// Lets one node dial another, and tells what both found out.
async fn meet(dials: &NodeTls, answers: &NodeTls) -> (io::Result<Subject>, Option<Subject>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async {
        let (stream, _) = listener.accept().await.unwrap();
        let stream =
            TlsAcceptor::from(answers.server(ListenerKind::Peers)).accept(stream).await.ok()?;
        answers.holder(stream.get_ref().1.peer_certificates())
    };
    let (dialled, accepted) = tokio::join!(dials.dial(&address), accept);
    (dialled.map(|(_, holder)| holder), accepted)
}

#[tokio::test]
async fn peers_authenticate_by_name_within_cluster_only() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, ca) = authority("a");
    let (theirs, other_ca) = authority("a");
    let open = |signer, name, trusted: &str| {
        NodeTls::open(files(&dir, signer, (Role::Node, name), trusted), "a", name).unwrap()
    };
    let one = open(&ours, "node-1", &ca);
    let two = open(&ours, "node-2", &ca);
    let (dialled, accepted) = meet(&one, &two).await;
    assert_eq!((&*dialled.unwrap().name, &*accepted.unwrap().name), ("node-2", "node-1"));

    let foreign = open(&theirs, "node-3", &other_ca);
    let (dialled, accepted) = meet(&foreign, &one).await;
    assert!(dialled.is_err() && accepted.is_none());
    // One that trusts us is still not trusted.
    let both = format!("{ca}{other_ca}");
    let admirer = open(&theirs, "node-4", &both);
    assert_eq!(meet(&admirer, &one).await.1, None);
    assert!(meet(&one, &admirer).await.0.is_err());
    // While one CA follows the other, both count.
    let old = open(&ours, "node-5", &both);
    let new = open(&theirs, "node-6", &both);
    assert_eq!(&*meet(&old, &new).await.0.unwrap().name, "node-6");
    assert_eq!(&*meet(&new, &old).await.0.unwrap().name, "node-5");
}

/// Writes the files of `node-1` with a leaf for these years, under an intermediate CA from 2020.
fn chained(dir: &TempDir, years: (i32, i32), usages: &[ExtendedKeyUsagePurpose]) -> Files {
    let params = |name: &str, (from, until)| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        (params, KeyPair::generate().unwrap())
    };
    let (root, root_key) = params("root", (2000, 3000));
    let (middle, middle_key) = params("intermediate", (2020, 3000));
    let (mut leaf, key) = params("leaf", years);
    leaf.is_ca = IsCa::NoCa;
    leaf.extended_key_usages = usages.to_vec();
    leaf.subject_alt_names = vec![SanType::URI("spiffe://a/node/node-1".try_into().unwrap())];
    let leaf = leaf.signed_by(&key, &Issuer::from_params(&middle, &middle_key)).unwrap();
    let middle = middle.signed_by(&middle_key, &Issuer::from_params(&root, &root_key)).unwrap();
    let path = |name| dir.path().join(name);
    let files = Files { cert: path("crt"), key: path("key"), ca: path("ca") };
    fs::write(&files.cert, leaf.pem() + &middle.pem()).unwrap();
    fs::write(&files.key, key.serialize_pem()).unwrap();
    fs::write(&files.ca, root.self_signed(&root_key).unwrap().pem()).unwrap();
    files
}

#[tokio::test]
async fn a_leaf_dated_before_its_intermediate_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let tls = NodeTls::open(chained(&dir, (2019, 2021), &[]), "a", "node-1").unwrap();
    assert!(meet(&tls, &tls).await.0.is_err(), "it has expired");
    chained(&dir, (2019, 2999), &[]);
    assert_eq!(tls.reload(), Ok(true));
    assert_eq!(&*meet(&tls, &tls).await.1.unwrap().name, "node-1");
}

#[tokio::test]
async fn reload_rejects_unusable_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let both = [ServerAuth, ClientAuth];
    let tls = NodeTls::open(chained(&dir, (2021, 2999), &both), "a", "node-1").unwrap();
    for (years, usages, cause) in [
        ((2021, 2999), &[ServerAuth][..], "clientAuth"),
        ((2021, 2999), &[ClientAuth], "serverAuth"),
        ((2021, 2022), &both, "expired"),
        ((2998, 2999), &both, "not valid yet"),
    ] {
        chained(&dir, years, usages);
        let error = tls.reload().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert!(meet(&tls, &tls).await.1.is_some(), "{cause}");
    }
}

#[test]
fn only_a_node_with_peers_needs_client_auth() {
    let dir = tempfile::tempdir().unwrap();
    let files = chained(&dir, (2021, 2999), &[ServerAuth]);
    assert!(NodeTls::open_standalone(files.clone(), "a", "node-1").is_ok());
    assert!(NodeTls::open(files, "a", "node-1").unwrap_err().to_string().contains("clientAuth"));
}

#[test]
fn pem_parsing_tolerates_encodings_and_concatenation() {
    let dir = tempfile::tempdir().unwrap();
    let variants: [fn(String) -> Vec<u8>; 5] = [
        |pem| pem.replace("-----BEGIN", "\u{feff}-----BEGIN").into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |pem| pem.replace('\n', " \r\n\t").into(),
        |pem| pem.replace("\n-----BEGIN", "-----BEGIN").into(),
        |pem| [b"subject=M\xfcller\n", pem.as_bytes()].concat(),
    ];
    for variant in variants {
        let files = chained(&dir, (2021, 2999), &[]);
        for path in [&files.cert, &files.key, &files.ca] {
            fs::write(path, variant(fs::read_to_string(path).unwrap())).unwrap();
        }
        assert_eq!(NodeTls::open(files, "a", "node-1").map(drop), Ok(()));
    }
}
