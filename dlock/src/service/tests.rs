//! Tests of the service in the simulator.

mod backups;
mod faults;
mod formats;
mod rules;
mod world;
