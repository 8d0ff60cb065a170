//! What earlier releases promised: their names keep working and their data opens.

mod api;
mod data;
