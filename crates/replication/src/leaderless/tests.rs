//! Several replicas with stores in memory, under scripts and under random schedules.

mod count;
mod histories;
mod moves;
mod pressure;
mod regions;
mod scripts;
mod stale;
mod sync;
mod text;
mod was_live;
mod world;
