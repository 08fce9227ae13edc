//! Finds the addresses of host names, without libraries of the host.

#![forbid(unsafe_code)]
