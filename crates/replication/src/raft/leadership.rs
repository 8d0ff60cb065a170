//! Leader placement, leader transfer, and the ticks that drive heartbeats and election timeouts.

mod balancer;
mod damping;
mod ticker;
mod transfer;

pub(crate) use self::balancer::Balancer;
pub(crate) use self::ticker::Ticker;
pub(crate) use self::transfer::transfer_leadership;
