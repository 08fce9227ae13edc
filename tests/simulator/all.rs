//! The simulation and the rules of the source as one program, because each program must be linked.

mod error_reference;
mod imports;
mod losses;
mod manual;
mod members;
mod pairs;
mod planted;
mod reboots;
mod releases;
mod scenario;
mod seeds;
mod single;
mod tenants;
mod tidy;
mod traffic;
mod traps;
mod volumes;
