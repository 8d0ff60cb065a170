//! Hot reload of the node's certificate, and expiry warnings.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use kvorum_node::NodeTls;
use metrics::{describe_gauge, gauge};
use tokio::time::interval;

/// How often the files are looked at.
const EVERY: Duration = Duration::from_secs(1);
/// From this time before its end on, a certificate is worth a warning.
const SOON: Duration = Duration::from_secs(14 * 86_400);

/// Takes over the files when they change, forever. Connections that are open stay.
pub async fn follow(tls: &NodeTls) -> Infallible {
    describe_gauge!("kvorum_certificate_expiry_seconds", "Time until the certificate expires");
    describe_gauge!(
        "kvorum_certificate_files_unusable",
        "1 while the certificate files are invalid and the previous certificate is in use"
    );
    let expiry = gauge!("kvorum_certificate_expiry_seconds");
    let unusable = gauge!("kvorum_certificate_files_unusable");
    warn_of_expiry(tls);
    let mut ticks = interval(EVERY);
    let mut failures = 0_u32;
    loop {
        ticks.tick().await;
        match tls.reload() {
            Ok(changed) => {
                failures = 0;
                unusable.set(0.0);
                if changed {
                    tracing::info!("reloaded the node certificate");
                    warn_of_expiry(tls);
                }
            }
            Err(error) => {
                failures = failures.saturating_add(1);
                // Several files do not change in one instant: only what lasts is worth a complaint.
                if failures == 2 {
                    tracing::error!("keeping the previous certificate: {error}");
                    unusable.set(1.0);
                }
            }
        }
        expiry.set(left(tls).as_secs_f64());
    }
}

fn left(tls: &NodeTls) -> Duration {
    tls.until().duration_since(SystemTime::now()).unwrap_or_default()
}

/// Warns of a certificate that ends soon.
fn warn_of_expiry(tls: &NodeTls) {
    let left = left(tls);
    let days = left.as_secs() / 86_400;
    if left.is_zero() {
        tracing::error!("the certificate of this node has expired; TLS connections will fail");
    } else if left < SOON {
        tracing::warn!("the certificate of this node expires in {days} days");
    }
}
