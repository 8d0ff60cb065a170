//! Opens an authenticated gRPC channel to another node.

use std::io;
use std::sync::{Arc, OnceLock};

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::cuts::{Dialled, Gate};
use crate::guard::{Guard, Proof};

/// Why a call to another node failed, in words for the log.
#[derive(Debug)]
pub(crate) enum CallError {
    /// One side does not accept the other's credentials.
    Unauthenticated(String),
    /// Anything else, which may pass.
    Failed(String),
}

impl From<String> for CallError {
    fn from(reason: String) -> CallError {
        CallError::Failed(reason)
    }
}

impl From<CallError> for String {
    fn from(error: CallError) -> String {
        let (CallError::Unauthenticated(reason) | CallError::Failed(reason)) = error;
        reason
    }
}

/// A host and port; an IPv6 address gets its brackets.
pub(super) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The URI of a host and port.
pub(super) fn uri(host: &str, port: u16) -> String {
    format!("http://{}", authority(host, port))
}

/// Connects to a node, and tells what it has proved.
///
/// # Errors
/// [`CallError`].
pub(super) async fn open(
    endpoint: &Endpoint,
    guard: &Guard,
    gate: Option<Gate>,
) -> Result<(Channel, Proof), CallError> {
    let proved = Arc::new(OnceLock::new());
    let guard = guard.clone();
    let told = Arc::clone(&proved);
    let connector = service_fn(move |uri: Uri| {
        let guard = guard.clone();
        let gate = gate.clone();
        let told = Arc::clone(&told);
        async move {
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            if let Some(gate) = gate.clone() {
                gate.pass().await;
            }
            let (socket, proof) = guard.dial(&address).await?;
            // A channel that lost its connection would make another, perhaps to somebody else.
            let lost = "it closed the connection; its log says why";
            let again = |_| io::Error::new(io::ErrorKind::NotConnected, lost);
            told.set(proof).map_err(again)?;
            Ok::<_, io::Error>(TokioIo::new(Dialled::new(socket, gate)))
        }
    });
    let channel = endpoint.connect_with_connector(connector).await;
    let channel = channel.map_err(|error| {
        let kind =
            if is_rejection(&error) { CallError::Unauthenticated } else { CallError::Failed };
        kind(describe(&error))
    })?;
    Ok((channel, proved.get().cloned().unwrap_or(Proof::Nothing)))
}

/// Whether the guard's handshake caused an error. A firewall gives the same kind, but with an OS code.
fn is_rejection(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| {
            error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none()
        })
}

/// An error with its causes: the outermost alone says only "transport error".
pub(super) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        // A wrapper may have the text of its cause.
        if !text.ends_with(&inner.to_string()) {
            text = format!("{text}: {inner}");
        }
        cause = inner.source();
    }
    text
}
