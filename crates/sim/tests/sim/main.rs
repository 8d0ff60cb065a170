//! The tests of the simulator, in one binary because linking each takes long.

mod corruption;
mod scenarios;
mod seeds;
