//! The protocol buffers of kvorum and the conversions to its own types.
//!
//! - [`kvorum::v1`]: the client's interface to data and cluster.
//! - [`kvorum::peer::v1`]: the peer protocol.
//! - [`kv`]: the services of the reference systems, merged into one package.
//! - [`convert`]: between those messages and the types of `kvorum-core`.
//! - [`DESCRIPTORS`] and [`methods`]: service descriptors, for reflection and metrics.
//! - [`GrpcOnly`] and [`is_grpc`]: tell gRPC calls from other HTTP requests.
//! - [`wrong_port_hint`]: explains a call to a port that does not serve gRPC.
//!
//! **Invariant:** prost types stay in this crate, in the gRPC and REST front ends, in the peer streams of
//! `node` and in the client.

mod codec;
pub mod convert;
mod descriptors;
mod grpc_only;
#[cfg(feature = "json")]
mod json;
mod wrong_port;

pub use descriptors::{DESCRIPTORS, methods};
pub use grpc_only::{GrpcOnly, is_grpc};
pub use wrong_port::wrong_port_hint;

/// The package `kvorum`.
pub mod kvorum {
    /// The client's interface.
    #[allow(missing_docs, clippy::all, clippy::pedantic)]
    pub mod v1 {
        tonic::include_proto!("kvorum.v1");
    }
    /// What nodes say to each other.
    pub mod peer {
        /// Its first version.
        #[allow(missing_docs, clippy::all, clippy::pedantic)]
        pub mod v1 {
            tonic::include_proto!("kvorum.peer.v1");
        }
    }
}

/// The package `kv`: the services of the reference systems.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod kv {
    tonic::include_proto!("kv");
}
