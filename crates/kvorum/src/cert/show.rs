//! `kvorum cert show`: prints a certificate's subject, hosts and validity.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use clap::Args;
use kvorum_tls::Certificate;

use crate::exit::Exit;
use crate::output;

const DAY: Duration = Duration::from_secs(86_400);
/// From this time before its end on, a certificate is worth a warning.
const SOON: Duration = Duration::from_secs(14 * 86_400);

/// Options of `kvorum cert show`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum cert show kvorum-certs/node-1.crt

Exit code 1 if a certificate in the file is not valid now.")]
pub struct Options {
    /// Certificate file (PEM).
    file: PathBuf,
}

pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let path = options.file.display();
    let pem = kvorum_tls::read_pem(&options.file)?;
    let all = Certificate::read_all(&pem).with_context(|| path.to_string())?;
    let now = SystemTime::now();
    let texts: Vec<String> = all.iter().map(|one| explain(one, now)).collect();
    output::line(&texts.join("\n\n"))?;
    let valid = all.iter().all(|one| one.from <= now && now < one.until);
    Ok(if valid { Exit::Ok } else { Exit::Failed })
}

fn explain(certificate: &Certificate, now: SystemTime) -> String {
    let mut lines = vec![match (&certificate.signs_for, &certificate.holder) {
        (Some(cluster), _) => format!("the CA of the cluster {cluster}"),
        (None, Some(holder)) => format!("the certificate of {holder}"),
        (None, None) if certificate.is_ca => {
            format!("a CA, {}, that was not made for a cluster", certificate.subject)
        }
        (None, None) => format!("a certificate for {}", certificate.subject),
    }];
    if !certificate.hosts.is_empty() {
        lines.push(format!("good for the hosts {}", certificate.hosts.join(", ")));
    }
    lines.push(format!("signed by {}", certificate.issuer));
    lines.push(validity(certificate, now));
    if certificate.holder.is_none() && !certificate.is_ca {
        lines.push("warning: it names no node and no user, so no cluster accepts it".to_owned());
    }
    lines.join("\n")
}

fn validity(certificate: &Certificate, now: SystemTime) -> String {
    let days = |span: Duration| span.as_secs() / DAY.as_secs();
    if let Ok(until) = certificate.from.duration_since(now)
        && !until.is_zero()
    {
        return format!("warning: it is not valid before {} days from now", days(until) + 1);
    }
    match certificate.remaining(now) {
        left if left.is_zero() => {
            let since = now.duration_since(certificate.until).unwrap_or_default();
            format!("warning: it expired {} days ago", days(since))
        }
        left if left < SOON => format!("warning: it expires in {} days", days(left)),
        left => format!("valid for {} more days", days(left)),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_tls::{CertificateAuthority, Role};

    use super::*;

    #[test]
    fn certificates_are_explained_and_warned_of() {
        let year = 365 * DAY;
        let ca = CertificateAuthority::found("shop", 10 * year).unwrap();
        let authority = CertificateAuthority::open(&ca.cert, &ca.key).unwrap();
        let hosts = ["db1".to_owned(), "10.0.0.1".to_owned()];
        let issued = authority.issue((Role::Node, "node-1"), &hosts, year, None).unwrap();
        let explained = |pem: &str, later: Duration| {
            let read = Certificate::read_all(pem).unwrap();
            explain(&read[0], SystemTime::now() + later)
        };
        let text = explained(&issued.cert, Duration::ZERO);
        for words in ["node node-1 of the cluster shop", "db1, 10.0.0.1", "valid for 36"] {
            assert!(text.contains(words), "{text}");
        }
        assert!(explained(&ca.cert, Duration::ZERO).starts_with("the CA of the cluster shop"));
        assert!(explained(&issued.cert, year - 3 * DAY).contains("warning: it expires in"));
        assert!(explained(&issued.cert, year + 3 * DAY).contains("warning: it expired 3 days ago"));
    }
}
