//! The control plane against a fake cluster.
#![cfg(test)]

mod cluster;
mod codec;
mod commands;
mod placement;
mod reconciler;
mod recovery;
mod regions;
mod restore;
mod seals;
