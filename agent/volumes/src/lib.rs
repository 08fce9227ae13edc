//! Keeps exact copies of a folder.
#![forbid(unsafe_code)]
