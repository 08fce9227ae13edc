//! Tests with real folders. `picture` compares them without the code under test.

mod picture;

mod crashes;
mod hostile;
mod mirrors;
mod transfers;
